// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate kv".
#pragma once

#include <boost/json/object.hpp>

#include <functional>

#include "programs/cli/command_context.h"
#include "programs/cli/requests.h"

namespace quorate::verb {
struct VerbInfo;
}  // namespace quorate::verb

namespace quorate::cli {

[[nodiscard]] std::span<const Command> kv_commands();
[[nodiscard]] ExitCode kv_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] std::span<const Command> keyspace_commands();
[[nodiscard]] ExitCode keyspace_main(const std::vector<std::string>& words, ConsoleIo& io);

// ---- declared verbs; kv.cc ----------------------------------------------------------------------

// Builds the fields of a request from the command line. Required fields come from the positional
// arguments, and optional fields from flags. The field "value" is not read here.
[[nodiscard]] Result<boost::json::object> fields_from_arguments(const CommandContext& context,
                                                                const verb::VerbInfo& verb);
// Sends the command or query `verb` as an HTTP request with these fields. The keyspace, the fencing
// token and the read consistency come from the command-line flags.
[[nodiscard]] Result<client::HttpResponse> send_verb(CommandContext& context,
                                                     const verb::VerbInfo& verb,
                                                     const boost::json::object& fields,
                                                     std::string value = {});
// Runs a CLI command that needs no code of its own. Builds the request for `verb` from the command
// line, sends it, and prints the response. The output format is the template Verb::cli_text, such
// as "ok, version {version}".
[[nodiscard]] ExitCode run_declared_verb(CommandContext& context, const verb::VerbInfo& verb);

// ---- commands that need more than run_declared_verb() -------------------------------------------

// Commands on one key (kv_keys.cc).
[[nodiscard]] ExitCode kv_put(CommandContext& context);
[[nodiscard]] ExitCode kv_cas(CommandContext& context);
[[nodiscard]] ExitCode kv_get(CommandContext& context);
[[nodiscard]] ExitCode kv_ttl(CommandContext& context);
[[nodiscard]] ExitCode kv_del(CommandContext& context);
[[nodiscard]] ExitCode kv_touch(CommandContext& context);
[[nodiscard]] ExitCode kv_persist(CommandContext& context);
[[nodiscard]] ExitCode kv_incr(CommandContext& context);
[[nodiscard]] ExitCode kv_decr(CommandContext& context);
[[nodiscard]] ExitCode kv_rate_limit(CommandContext& context);

// Commands on many keys (kv_keys.cc).
[[nodiscard]] ExitCode kv_put_many(CommandContext& context);
[[nodiscard]] ExitCode kv_get_many(CommandContext& context);
[[nodiscard]] ExitCode kv_exists(CommandContext& context);
[[nodiscard]] ExitCode kv_scan(CommandContext& context);
[[nodiscard]] ExitCode kv_find(CommandContext& context);
[[nodiscard]] ExitCode kv_delete_range(CommandContext& context);
[[nodiscard]] ExitCode kv_indexes(CommandContext& context);

// Export and import of whole keyspaces (json_lines.cc).
[[nodiscard]] ExitCode kv_export(CommandContext& context);
[[nodiscard]] ExitCode kv_import(CommandContext& context);
// Scans the keys that begin with `prefix`, by default that of the flag --prefix, and calls `visit`
// for each page. An empty `keyspace` is the default keyspace.
[[nodiscard]] Status for_each_page(CommandContext& context, const std::string& keyspace,
                                   bool keys_only,
                                   const std::function<Status(const boost::json::array&)>& visit,
                                   const std::optional<std::string>& prefix = {});

// Export as Redis commands, and copy from or to a Redis server or a keyspace (redis_import.cc).
using ExportOutput = std::function<Status(std::string_view bytes)>;
[[nodiscard]] Status export_resp(CommandContext& context, const ExportOutput& output,
                                 uint64_t& exported);
[[nodiscard]] ExitCode kv_copy(CommandContext& context, bool is_export);

// Transactions and watches (kv_keys.cc).
[[nodiscard]] ExitCode kv_txn(CommandContext& context);
[[nodiscard]] ExitCode kv_watch(CommandContext& context);

// Visits every keyspace of the cluster, in the order of their names. `query` has further
// parameters, such as kWithPlacement.
inline constexpr char kWithPlacement[] = "&placement=true&limit=20";
[[nodiscard]] Status for_each_keyspace(CommandContext& context,
                                       const std::function<void(const boost::json::object&)>& visit,
                                       std::string query = {});

}  // namespace quorate::cli
