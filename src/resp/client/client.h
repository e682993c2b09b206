// SPDX-License-Identifier: Apache-2.0
// Client: handles the commands of one Redis connection. It looks each command up in the command
// table, checks rights and limits, and passes it to a handler or on to a Raft group (README.md).
//
// Many commands may be in flight, but they behave as if they ran one after the other. To that end,
// only commands of the same kind (ConcurrencyClass) overlap. A command of another kind waits until
// nothing is in flight. Writes to different groups may become visible in any order, as in Redis
// Cluster.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/assert.h"
#include "base/hash.h"
#include "resp/client/blocked_pop.h"
#include "resp/client/context.h"
#include "resp/client/login_state.h"
#include "resp/client/pipeline.h"
#include "resp/client/transaction.h"
#include "resp/protocol/connection.h"
#include "resp/protocol/session.h"

namespace quorate::resp {

// The options of the current command. A client sets them with the command prefixes ONCE
// (idempotency key), FENCE (fencing token) and READ (read consistency).
struct CommandOptions {
  state::IdempotencyKey idempotency_key = {};
  verb::Fence fence = {};  // the lock's name points into the command's arguments
  state::ReadMode mode = state::kUnspecifiedRead;

  [[nodiscard]] bool needs_raft_log() const { return !idempotency_key.none() || !fence.none(); }
  [[nodiscard]] bool are_default() const { return !needs_raft_log() && mode.allows_minority; }
};

// Says what the client sees if the cluster did not respond to a command. For a standard Redis
// command, the node closes the connection: Redis clients can handle a disconnect, but do not know
// Quorate's error codes. For Quorate's own commands, the node replies with an error.
enum class NoResponsePolicy : uint8_t { kClose, kReplyWithError };

class Client final : public Session {
 public:
  using ResponseCallback = UniqueFunction<void(const Status&, std::string_view reply)>;
  // The state of CLIENT MAINT_NOTIFICATIONS.
  enum class MovingRequest : uint8_t { kOff, kWithoutAddress, kWithAddress, kSent };
  // The values that a client sets for itself. They have no effect on its commands.
  struct Attributes {
    std::string name;
    std::string library_name;
    std::string library_version;
    bool read_only = false;
    bool no_evict = false;
    bool no_touch = false;
    bool has_chosen_keyspace = false;  // with KV.USE
    MovingRequest moving_request = MovingRequest::kOff;
  };
  // The assumed size of a reply if nothing is known about it.
  static constexpr size_t kDefaultReplyBytes = 64 * 1024;

  Client(Context& context, Connection& connection);

  // ---- Session ----------------------------------------------------------------------------------
  [[nodiscard]] AcceptResult accept_command(Arguments arguments) override;
  [[nodiscard]] bool flush_batches() override;
  void on_oversized_command(std::string_view error) override { transaction_.abort(error); }
  void on_disconnect() override;
  void on_sweep() override;
  void on_error(std::string_view command, std::string_view text) override;

  // The callback of a batch keeps alive the connection that owns the batch. This function breaks
  // that cycle when the node stops, because the batch may never end.
  void drop_callbacks();

  // ---- parts and state --------------------------------------------------------------------------
  [[nodiscard]] Context& context() { return context_; }
  [[nodiscard]] Connection& connection() { return connection_; }
  [[nodiscard]] LoginState& login() { return login_; }
  [[nodiscard]] Transaction& transaction() { return transaction_; }
  [[nodiscard]] Subscriber& subscriber() { return subscriber_; }
  [[nodiscard]] const Caller* caller() const { return login_.caller(); }
  [[nodiscard]] kv::KeyspaceId keyspace() const { return login_.keyspace(); }
  [[nodiscard]] kv::KeyspaceId database() const { return login_.database(); }
  [[nodiscard]] uint64_t command_count() const { return command_count_; }
  [[nodiscard]] std::string_view last_command() const;
  // True if this client is waiting for the group to run exactly these encoded commands. It is used
  // to find out which client has sent a running command.
  [[nodiscard]] bool is_waiting_for(GroupId group, std::string_view encoded_commands) const;
  // Implements RESET: returns the connection to the state of a new one.
  void reset();
  // Ends the client's Pub/Sub subscriptions, its CLIENT TRACKING and its MONITOR.
  void stop_pushes();
  void end_key_watch();
  // After MOVING, node-redis swaps in a new socket without restoring the state of the old one, and
  // without an error. A client that has no library name may be node-redis too.
  [[nodiscard]] bool may_be_node_redis() const {
    return attributes.library_name.empty() || attributes.library_name.starts_with("node-redis");
  }
  // True if the client has chosen a database or keyspace, or receives push messages.
  [[nodiscard]] bool has_session_state();
  // True if a command in flight, such as an EXEC with a SELECT, may still create such state.
  [[nodiscard]] bool may_create_session_state() const;

  Attributes attributes;
  uint64_t key_watch_id = 0;  // the id of the connection's KV.WATCH, or 0 if it has none

  // ---- the current command ----------------------------------------------------------------------
  // Like CommandTable::find(), with a cache of the last command.
  [[nodiscard]] CommandTable::Entry* find(Arguments arguments, std::string& error);
  // Runs the command that follows a prefix such as ONCE or FENCE, with the options that the prefix
  // has set.
  [[nodiscard]] AcceptResult accept_command_with(const CommandOptions& options,
                                                 Arguments arguments);
  // These three return the options that a prefix (ONCE, FENCE or READ) has set for the current
  // command. The results are only valid until the command's handler returns.
  [[nodiscard]] const CommandOptions& options() const { return options_; }
  [[nodiscard]] kv::WriteOptions write_options() const {
    return {.key = options_.idempotency_key, .fence = options_.fence, .caller = caller()};
  }
  [[nodiscard]] kv::ReadOptions read_options() const {
    return {.mode = options_.mode, .caller = caller()};
  }
  // Replies with an error instead of starting the command. This aborts an open transaction.
  AcceptResult refuse(std::string_view error);
  void audit(std::string_view action, std::string_view outcome) const {
    login_.audit(action, outcome);
  }
  // Logs a destructive or administrative command before it runs, because its outcome may never
  // become known. audit_end() logs it again with that outcome, also if the connection is closed by
  // then. ReplyTarget and finish() call it, and only the first call for a ticket counts.
  void audit_start(ReplyTicket ticket, std::string action);
  void audit_end(ReplyTicket ticket, Code outcome) {
    if (!started_actions_.empty()) {
      log_outcome(ticket, outcome);
    }
  }
  // Ends only the first action that was started for the ticket and has not ended. The data commands
  // of a transaction share a ticket, but each has its own outcome.
  void audit_end_oldest(ReplyTicket ticket, Code outcome);

  // ---- tickets for kConcurrent handlers ---------------------------------------------------------
  // Each of these reserves the slot for the command's reply (a ticket). It returns nullopt if the
  // command must wait for earlier ones; the handler must then return AcceptResult::kDeferred.
  [[nodiscard]] std::optional<ReplyTicket> begin_read(size_t expected_bytes = kDefaultReplyBytes);
  // Like begin_read(), for a write. `bytes` is the size of the command's values. A very large write
  // does not overlap with other commands.
  [[nodiscard]] std::optional<ReplyTicket> begin_write(kv::KeyspaceId keyspace, Arguments keys,
                                                       size_t bytes = 0);
  [[nodiscard]] std::optional<ReplyTicket> begin_exclusive();
  [[nodiscard]] std::optional<ReplyTicket> begin_subscription_change();

  // ---- commands that wait, possibly for long ----------------------------------------------------
  // Marks the current command as waiting, such as for a lock. `cancel_wait` is called if the client
  // disconnects or loses a grant, and must finish the command's ticket.
  void begin_wait(UniqueFunction<void()> cancel_wait) {
    cancel_wait_ = std::move(cancel_wait);
    revocations_before_wait_ = login_.revocations();
  }
  void end_wait() { cancel_wait_ = nullptr; }
  // True if the client has stopped sending, so that a command must not begin an endless wait.
  [[nodiscard]] bool is_disconnected() const { return is_disconnected_; }
  [[nodiscard]] bool is_blocked() const {
    return blocked_pop_ != nullptr && blocked_pop_->is_blocked();
  }
  // True if the current command waits for data, a lock, followers, or the end of a CLIENT PAUSE.
  [[nodiscard]] bool is_waiting() const override { return cancel_wait_ || is_blocked(); }
  // Ends the wait of a blocking command such as BLPOP. The client gets `error`, or the reply for a
  // timeout if `error` is empty. REQUIRES: is_blocked().
  void unblock(std::string_view error) {
    ASSERT(is_blocked());
    blocked_pop_->unblock(error);
  }

  // ---- for handlers that send data commands -----------------------------------------------------
  // Returns the error text if the user may not use this command with any keys, otherwise an empty
  // string.
  [[nodiscard]] std::string rights_error(const CommandTable::Entry& entry) const;
  // Returns the error text if the client may not run the command now, otherwise an empty string.
  [[nodiscard]] std::string command_error(const redis::Command& command, Arguments arguments);
  // These set `route` to the Raft group that owns the command's keys, or the given key. Several
  // calls may share one `route`. A call returns false if the keys added so far are not all in one
  // group.
  [[nodiscard]] bool add_route(const redis::Command& command, Arguments arguments, Route& route);
  [[nodiscard]] bool add_route(std::string_view key, Route& route) const;
  // The keys of the command that was last passed to add_route().
  [[nodiscard]] const redis::KeyUses& key_uses() const { return key_uses_; }
  // Registers the keys for CLIENT TRACKING if the command may read them. The caller must reserve
  // the slot for the command's reply in the same iteration of the event loop, so that an
  // invalidation cannot overtake that reply.
  void track_reads(const redis::Command& command, const redis::KeyUses& uses) {
    if (!context_.tracking.empty() && (command.flags & (kReadOnly | kSpeculative)) != 0) {
      context_.tracking.before_read(connection_.id(), command_count_, uses);
    }
  }
  [[nodiscard]] Pipeline& pipeline_of(GroupId group);
  [[nodiscard]] bool has_room_in_every_batch(size_t bytes) const;
  // Sends the batch to the group, with the ONCE, FENCE and READ options of the current command.
  // REQUIRES: no other command of this client is in flight.
  void start(GroupId group, CommandBatch batch, CommandBatch::Done done);
  // Runs one data command in each of the groups, without checking rights. The reply is the first
  // error, or else the last reply. REQUIRES: no other command of this client is in flight.
  void run_in_groups(const std::vector<GroupId>& groups, Arguments words, ResponseCallback done);
  // Completes a command. If the status is ok, `write` writes the reply. Otherwise the client gets
  // an error. Exception: if the cluster did not respond and `policy` is kClose, the connection is
  // closed.
  void finish(ReplyTicket ticket, const Status& status, NoResponsePolicy policy,
              UniqueFunction<void(ReplyWriter&)> write);

 private:
  enum class ConcurrencyClass : uint8_t {
    kPipelined,      // data commands; the Pipeline of each group keeps their order
    kReads,          // kConcurrent reads
    kWrites,         // kConcurrent writes
    kSubscriptions,  // SUBSCRIBE, UNSUBSCRIBE and their relatives
    kExclusive,      // runs alone: no other command is in flight
  };

  void log_outcome(ReplyTicket ticket, Code outcome);
  [[nodiscard]] std::string audit_action_of(const CommandTable::Entry& entry) const;
  [[nodiscard]] ReplyTicket begin_audited(const CommandTable::Entry& entry,
                                          ConcurrencyClass concurrency_class);
  void run_immediate(CommandTable::Entry& entry, Arguments arguments);
  [[nodiscard]] bool must_wait_for_rights();
  [[nodiscard]] bool must_wait_for_pause(const CommandSpec& spec);
  [[nodiscard]] bool must_wait_for_subscriptions(kv::KeyspaceId keyspace, Arguments keys);
  // Returns an error text if the client is about to lose any state that a command would create now,
  // otherwise an empty string.
  [[nodiscard]] std::string_view moving_error() const;
  [[nodiscard]] AcceptResult refuse_and_close(std::string_view error);
  [[nodiscard]] AcceptResult refuse_unknown(Arguments arguments, const std::string& error);
  [[nodiscard]] std::string admission_error(const CommandTable::Entry& entry, Arguments arguments);
  [[nodiscard]] bool is_in_push_mode() const {
    return (key_watch_id != 0 || !subscriber_.topics().empty()) && connection_.protocol() == 2;
  }
  void queue_in_transaction(CommandTable::Entry& entry, Arguments arguments);
  [[nodiscard]] AcceptResult dispatch(CommandTable::Entry& entry, Arguments arguments);

  [[nodiscard]] bool may_begin(ConcurrencyClass concurrency_class) const {
    return connection_.in_flight() == 0 || (concurrency_class == in_flight_class_ &&
                                            concurrency_class != ConcurrencyClass::kExclusive);
  }
  [[nodiscard]] ReplyTicket begin(ConcurrencyClass concurrency_class, size_t expected_bytes = 0) {
    ASSERT(may_begin(concurrency_class), "only commands of the same kind may overlap");
    in_flight_class_ = concurrency_class;
    return connection_.begin_reply(&current_entry_->stats, expected_bytes);
  }

  [[nodiscard]] bool check_and_route(const redis::Command& command, Arguments arguments,
                                     Route& route);
  [[nodiscard]] bool read_locally(CommandTable::Entry& entry, Arguments arguments, GroupId group);
  void prefetch_pipelined_keys(const kv::State& state);
  [[nodiscard]] AcceptResult send(const CommandTable::Entry& entry, Arguments arguments,
                                  Route route);
  void send_unbatched(const CommandTable::Entry& entry, Arguments arguments, Route route);
  void block(const redis::Command& command, Arguments arguments, Route route);
  void stop_scripts(ReplyTicket ticket);
  [[nodiscard]] ResponseCallback make_reply_callback(ReplyTicket ticket);

  Context& context_;
  Connection& connection_;
  LoginState login_;
  Transaction transaction_;
  Subscriber subscriber_;
  std::vector<std::unique_ptr<Pipeline>> pipelines_;
  std::shared_ptr<BlockedPop> blocked_pop_;  // null unless a blocking command is in flight
  ConnectionPopState pop_state_;
  UniqueFunction<void()> cancel_wait_;  // ends the waiting command if the client disconnects
  uint64_t revocations_before_wait_ = 0;
  bool is_disconnected_ = false;  // the client has disconnected, so no command may wait

  // The kind of the commands in flight.
  ConcurrencyClass in_flight_class_ = ConcurrencyClass::kExclusive;
  // The hash slots for which a kConcurrent write is in flight to a leader on another node. Later
  // writes to these slots wait, so that they cannot overtake a retry of that write.
  std::set<uint16_t> slots_with_remote_writes_;
  // The groups in which the current write has let the node's earlier subscriptions go first.
  std::set<GroupId> groups_behind_subscriptions_;
  std::multimap<ReplyTicket, std::string> started_actions_;  // see audit_start()

  CommandTable::Entry* current_entry_ = nullptr;  // the last command; null if it was unknown
  CommandOptions options_;
  redis::KeyUses key_uses_;  // a member, so that its capacity is reused
  uint64_t command_count_ = 0;
  // The value of command_count_ at the first key that is not prefetched.
  uint64_t prefetched_until_ = 0;
  Instant read_ended_at_;  // when the last read from the local replica ended
  // The result of the last find(), for the name in cached_name_.
  CommandTable::Entry* cached_entry_ = nullptr;
  std::string cached_name_;
};

// Returns the code of an error reply, given without its leading '-'. Redis's own errors, such as
// WRONGTYPE, count as kInvalidArgument.
[[nodiscard]] Code code_of_error(std::string_view text);
// The same for an encoded reply. Returns kOk unless the reply is an error.
[[nodiscard]] Code code_of_reply(std::string_view reply);

[[nodiscard]] inline Client& client_of(Connection& connection) {
  return static_cast<Client&>(*connection.session());
}

}  // namespace quorate::resp
