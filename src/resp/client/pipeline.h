// SPDX-License-Identifier: Apache-2.0
// Pipeline: sends the data commands of one connection to one group, in order.
//
// Commands are sent in batches, each as one kv::RedisBatch request. At most one batch is in
// flight, so the commands keep their order even if the leader changes. Commands that arrive
// meanwhile go into the next batch. A transaction without WATCH can join a batch like one command.
//
//            flush(), start()              safe failure, replies remain, or slow reader
//   kIdle  ------------------>  kSent  ------------------------------------------------>  kPaused
//          <------------------         <------------------------------------------------
//          answered, or failed                               timer
//
// A pipeline pauses before it retries a batch that was not executed ("safe failure"), before it
// continues a partly answered batch ("replies remain"), and until the client has read its earlier
// replies ("slow reader").
//
// A read-only batch bypasses the Raft log. If the batch turns out to need a write or to take long,
// it is sent again through the log. A batch that was certainly not executed is retried for ten
// seconds. large_replies.h describes the path of a reply that does not fit into an answer.
//
// The loss of a leader is never reported as an error to an ordinary Redis client, because the
// workers of many job frameworks exit on any error. If the outcome stays unknown, the connection is
// closed, as if a Redis server had crashed.
#pragma once

#include <string>
#include <vector>

#include "redis/command.h"
#include "resp/client/backend.h"
#include "resp/client/login_state.h"
#include "resp/protocol/connection.h"

namespace quorate::resp {

// The destination of a command: its group, and the hash slot of one of its keys.
struct Route {
  GroupId group = {};
  uint16_t slot = 0;
  bool has_keys = false;  // if false, any group can run the command
};

// Redis commands that are sent to a group together, as one kv::RedisBatch.
struct CommandBatch {
  using Done = UniqueFunction<void(const Status&, const kv::RedisBatchResult&)>;
  // A transaction that shares the batch with other commands.
  struct SharedTransaction {
    ReplyTicket ticket;  // of its EXEC
    size_t command_count;
    // Receives the replies of its commands if it commits. Otherwise the Pipeline writes the error.
    UniqueFunction<void(const kv::RedisBatchResult&)> on_commit;
  };

  void add(const redis::Command& command, Arguments arguments);
  [[nodiscard]] bool needs_log() const {
    return writes || !options.key.none() || !options.fence.none();
  }
  [[nodiscard]] std::vector<kv::RedisBatch::CommandRange> transaction_ranges() const;
  [[nodiscard]] bool begins_with_transaction() const {
    return !transactions.empty() && transactions.front().ticket == tickets.front();
  }
  // The size of the first command or transaction in `commands`.
  [[nodiscard]] size_t first_ticket_bytes() const;

  std::string commands = {};
  uint16_t slot = 0;    // the hash slot of any of the keys, which identifies the partition
  bool writes = false;  // true if it must go through the log, not as a query
  bool has_speculative = false;
  bool ends_with_simple_set = false;  // its last command is a SET without options
  // Replies must be sent in command order, so each command has a ticket that reserves its position.
  // Set only for a batch that Pipeline::add() has collected.
  std::vector<ReplyTicket> tickets = {};
  std::vector<SharedTransaction> transactions = {};  // in order; each has one of `tickets`
  // LoginState::rights_checked_at() when the first of these commands was accepted.
  Instant rights_checked_at = {};
  // Receives the result of a batch that was passed to Pipeline::start(). The callback must own the
  // data that `batch` and `options` point to.
  Done done = {};
  kv::RedisBatch batch = {};  // the caller sets the kind, the conditions and the pop id
  kv::WriteOptions options = {};
  state::ReadMode mode = {};
  // A batch that is sent as a read may turn out to need a write, as when a BLPOP finds an element.
  // Normally the batch is then sent again as a write. If this flag is set, it is not resent, and
  // `done` gets a result with Outcome::kNeedsWrite.
  bool is_probe = false;
};

class Pipeline {
 public:
  // The connection must own the Pipeline and the LoginState.
  Pipeline(Backend& backend, Connection& connection, LoginState& login, GroupId group)
      : backend_(backend), connection_(connection), login_(login), group_(group) {}

  // Adds a command to the batch that flush() sends next. REQUIRES: can_add().
  void add(const redis::Command& command, Arguments arguments, uint16_t slot, ReplyTicket ticket);
  // Like add(), for the commands of a transaction. REQUIRES: has_room_for() their size.
  void add_transaction(const CommandBatch& commands, CommandBatch::SharedTransaction transaction);
  // Sends the commands that add() has collected, unless a batch is still in flight. Returns true if
  // it has sent them.
  bool flush();
  // Sends `batch` without merging it with other commands. If the pipeline is busy, `batch` is
  // queued.
  void start(CommandBatch batch);

  // Discards the batches of start() without calling their callbacks.
  void drop_callbacks() {
    in_flight_batch_.done = {};
    queued_.clear();
  }

  [[nodiscard]] bool can_add(Arguments arguments) const;
  [[nodiscard]] bool has_room_for(size_t bytes) const;
  [[nodiscard]] bool is_idle() const {
    return state_ == State::kIdle && next_batch_.tickets.empty();
  }
  [[nodiscard]] GroupId group() const { return group_; }
  // True if the batch in flight consists of exactly these encoded commands.
  [[nodiscard]] bool is_waiting_for(std::string_view commands) const {
    return state_ == State::kSent && in_flight_batch_.commands == commands;
  }

 private:
  enum class State : uint8_t { kIdle, kSent, kPaused };

  void add_ticket(ReplyTicket ticket, uint16_t slot);
  void begin_batch();
  [[nodiscard]] bool confirm_rights();
  [[nodiscard]] bool follow_subscriptions();
  void send();
  void submit(const kv::WriteOptions& options);
  [[nodiscard]] bool send_as_put(SessionId session);
  void send_later(Duration delay);
  void record_write(Revision first, Revision last);
  void record_script_calls(const kv::RedisBatchResult& result);
  void on_result(const Result<kv::RedisBatchResult>& result, NodeId node);
  void on_batch_response(const kv::RedisBatchResult& result);
  void fetch_large_reply(const kv::RedisBatchResult& result, NodeId node);
  void wait_for_reply_memory();
  void report_if_slow(size_t count);
  void split_batch(const Status& status);
  void on_failure(const Status& status);
  void deliver(const kv::RedisBatchResult& result);
  void deliver_transaction(CommandBatch::SharedTransaction& transaction,
                           const kv::RedisBatchResult& result, size_t& position,
                           std::string_view& replies);
  void end_batch(const Status& status, const kv::RedisBatchResult& result);

  Backend& backend_;
  Connection& connection_;
  LoginState& login_;
  const GroupId group_;

  State state_ = State::kIdle;
  // The batch has let the node's earlier subscriptions go first, and does not wait for later ones.
  bool is_behind_subscriptions_ = false;
  bool is_split_ = false;  // each request has only the first command or transaction of the batch
  CommandBatch in_flight_batch_;
  CommandBatch next_batch_;
  // Batches from start() that wait until in_flight_batch_ is answered.
  std::vector<CommandBatch> queued_;
  int64_t retries_ = 0;
  // LoginState::revocations() at the first attempt of a batch from start().
  uint64_t revocations_at_start_ = 0;
  Instant deadline_;  // when to stop retrying; never() before the first attempt
  // in_flight_batch_ is being retried with the other RESP version.
  bool uses_other_resp_version_ = false;
};

enum class RequestKind : uint8_t { kKeys, kService, kCache };
// True if a timeout of this request shows a problem of the cluster, whatever else the user is
// doing. That is not so for a user who may only read the subject, or for the cache, whose backing
// store may be down. `caller` may be null.
[[nodiscard]] bool is_timeout_caused_by_cluster(const Caller* caller, RequestKind kind);
struct FailedRequest {
  GroupId group;
  Instant started_at;
  RequestKind kind = RequestKind::kKeys;
};
// Calls Backend::on_timeout if the request has failed for a temporary cause.
void report_failure(Backend& backend, const LoginState& login, const FailedRequest& request,
                    const Status& status);

// True if the status means that the cluster gave no definite answer to a request, for example
// because there was no leader. The request may or may not have been executed.
[[nodiscard]] bool is_outcome_unknown(const Status& status);

// Returns true if a retry with an idempotency key (ONCE) may have failed only because the client
// has switched between RESP2 and RESP3 since its first attempt. The RESP version is part of the
// request, so the group sees a different request with the same key, and rejects it. The caller must
// then resend the request with the other RESP version, and convert the reply.
[[nodiscard]] inline bool may_be_protocol_mismatch(const kv::WriteOptions& options,
                                                   const Status& status) {
  return !options.key.none() && status.code() == Code::kInvalidArgument;
}
// Converts complete replies to the RESP version `protocol`. The nesting stays the same. A RESP2
// array never becomes a RESP3 map, because RESP2 does not say which arrays represent maps.
[[nodiscard]] std::string convert_replies(std::string_view replies, int protocol);

}  // namespace quorate::resp
