// SPDX-License-Identifier: Apache-2.0
// Lists the Redis commands that have a handler in this folder. A CommandSpec is an entry of the
// command table. A family is the set of commands for one topic, and is defined in one source file.
// A handler is declared here only if it is in a different file than its CommandSpec.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "base/ids.h"
#include "resp/commands/command_spec.h"

namespace quorate::resp {

struct Context;
struct NodeView;

// Returns the command families that this folder implements (the *_rows() functions below). The
// server adds the commands of the other services, such as locks and queues, to this list.
[[nodiscard]] std::vector<std::span<const CommandSpec>> core_families();

// The commands of the Sentinel port.
[[nodiscard]] std::span<const std::span<const CommandSpec>> sentinel_families();

[[nodiscard]] std::span<const CommandSpec> acl_specs();
[[nodiscard]] std::span<const CommandSpec> cluster_specs();
[[nodiscard]] std::span<const CommandSpec> connection_specs();
[[nodiscard]] std::span<const CommandSpec> diagnostic_specs();
[[nodiscard]] std::span<const CommandSpec> kv_specs();
[[nodiscard]] std::span<const CommandSpec> prefix_specs();
[[nodiscard]] std::span<const CommandSpec> scan_specs();
[[nodiscard]] std::span<const CommandSpec> server_specs();
[[nodiscard]] std::span<const CommandSpec> wait_specs();
[[nodiscard]] std::span<const CommandSpec> subscriber_specs();
[[nodiscard]] std::span<const CommandSpec> transaction_specs();

// ---- administration.cc --------------------------------------------------------------------------
// Returns the live followers of the group that has the fewest. WAIT can reach their number now.
[[nodiscard]] std::vector<NodeView> live_replicas(Client& client);
// Reads a setting that is stored in the keyspace's Raft groups (redis/messages.h).
void read_setting(Client& client, std::string_view name,
                  UniqueFunction<void(const Status&, std::string_view value)> done);

// ---- cluster.cc ---------------------------------------------------------------------------------
// Returns the node's id as CLUSTER NODES shows it: 40 hexadecimal digits.
[[nodiscard]] std::string node_name(uint64_t cluster, NodeId node);

// ---- command_docs.cc ----------------------------------------------------------------------------
void run_command(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_count(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_info(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_docs(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_list(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_getkeys(Client& client, Arguments arguments, ReplyWriter& reply);
void run_command_getkeysandflags(Client& client, Arguments arguments, ReplyWriter& reply);
// Implements the HELP subcommand of every command that has one.
void run_help(Client& client, Arguments arguments, ReplyWriter& reply);

// ---- connection.cc ------------------------------------------------------------------------------
// Returns this node's lines for a CLIENT LIST that runs on another node. Each client id includes
// the id of this node (see kIdsPerNode), so that CLIENT KILL cannot confuse clients of different
// nodes.
[[nodiscard]] std::string client_list_for_peer(Context& context);
// Runs a CLIENT KILL or CLIENT UNBLOCK that another node has forwarded. Returns the number of
// affected clients, or nothing if the command is invalid.
[[nodiscard]] std::optional<uint64_t> kill_or_unblock_for_peer(Context& context,
                                                               std::string_view command);
// Returns the node to which the client `id` is connected; `id` may come from any node's CLIENT
// LIST. For a client of this node, returns NodeId() and changes `id` to the local connection id.
[[nodiscard]] NodeId localize_client_id(Context& context, int64_t& id);

// ---- diagnostics.cc -----------------------------------------------------------------------------
void start_client_pause(Client& client, Arguments arguments, ReplyTicket ticket);
void start_client_unpause(Client& client, Arguments arguments, ReplyTicket ticket);

// ---- info.cc ------------------------------------------------------------------------------------
void start_info(Client& client, Arguments arguments, ReplyTicket ticket);
void start_memory_stats(Client& client, Arguments arguments, ReplyTicket ticket);
void run_latency_histogram(Client& client, Arguments arguments, ReplyWriter& reply);

// ---- scans.cc -----------------------------------------------------------------------------------
void start_countkeysinslot(Client& client, Arguments arguments, ReplyTicket ticket);
void start_getkeysinslot(Client& client, Arguments arguments, ReplyTicket ticket);

// ---- pubsub/tracking_commands.cc ----------------------------------------------------------------
void start_client_tracking(Client& client, Arguments arguments, ReplyTicket ticket);
void run_client_caching(Client& client, Arguments arguments, ReplyWriter& reply);
void run_client_getredir(Client& client, Arguments arguments, ReplyWriter& reply);
void run_client_trackinginfo(Client& client, Arguments arguments, ReplyWriter& reply);

}  // namespace quorate::resp
