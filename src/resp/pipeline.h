// SPDX-License-Identifier: Apache-2.0
// Pipeline: sends the data commands of one connection to one group, in order.
//
// At most one kv::Run is in flight. The commands that arrive meanwhile are batched into the next
// Run, so they keep their order even if the leader changes.
//
//            flush(), start()              safe failure, replies remain, or slow reader
//   kIdle  ------------------>  kSent  ------------------------------------------------>  kPaused
//          <------------------         <------------------------------------------------
//          answered, or failed                               timer
//
// A Run that only reads is sent as a query. If the state machine answers that it must write, or
// that it takes long, it is sent again through the log. A Run that was certainly not executed is
// retried for ten seconds.
//
// An ordinary Redis client gets no error if the leader is lost, because the workers of many job
// frameworks exit on an error. If the outcome stays unknown, the connection is closed, as if a
// Redis server had crashed.
#pragma once

#include <string>
#include <vector>

#include "redis/command.h"
#include "resp/backend.h"
#include "resp/protocol/connection.h"
#include "resp/scope.h"

namespace quorate::resp {

// The group of a command, and the slot of one of its keys.
struct Route {
  GroupId group = {};
  uint16_t slot = 0;
  bool has_keys = false;  // otherwise any group can run the command
};

// The commands of one Run.
struct Batch {
  using Done = UniqueFunction<void(const Status&, const kv::Ran&)>;

  void add(const redis::Command& command, Arguments arguments);

  std::string commands = {};
  uint16_t slot = 0;    // of any of the keys; identifies the partition
  bool writes = false;  // it cannot be sent as a query
  bool has_speculative = false;
  bool is_put = false;  // its last command is a SET without options
  // A batch of Pipeline::add() has one ticket for each command.
  std::vector<Ticket> tickets = {};
  // A batch of Pipeline::start() has a callback, which must own the data that `run` and `options`
  // point to.
  Done done = {};
  kv::Run run = {};  // the caller sets the kind, the conditions and the pop id
  kv::WriteOptions options = {};
  state::ReadMode mode = {};
};

class Pipeline {
 public:
  // The connection must own the Pipeline and the Scope.
  Pipeline(Backend& backend, Connection& connection, const Scope& scope, GroupId group)
      : backend_(backend), connection_(connection), scope_(scope), group_(group) {}

  // Adds a command to the next Run. REQUIRES: has_room().
  void add(const redis::Command& command, Arguments arguments, uint16_t slot, Ticket ticket);
  // Sends the next Run unless one is in flight. Returns true if it has sent one.
  bool flush();
  // Sends a batch as a Run of its own, after the batches that were started earlier.
  void start(Batch batch);

  [[nodiscard]] bool has_room(const redis::Command& command, Arguments arguments,
                              uint16_t slot) const;
  [[nodiscard]] bool is_idle() const { return state_ == State::kIdle && next_.tickets.empty(); }
  [[nodiscard]] GroupId group() const { return group_; }
  // True if the Run in flight has exactly these encoded commands.
  [[nodiscard]] bool awaits(std::string_view commands) const {
    return state_ == State::kSent && sent_.commands == commands;
  }

 private:
  enum class State : uint8_t { kIdle, kSent, kPaused };

  void begin_batch();
  void send();
  [[nodiscard]] bool send_as_put(SessionId session);
  void send_later(Duration pause);
  void on_answer(const kv::Ran& ran);
  void on_failure(const Status& status);
  void deliver(const kv::Ran& ran);
  void end_batch(const Status& status, const kv::Ran& ran);

  Backend& backend_;
  Connection& connection_;
  const Scope& scope_;
  const GroupId group_;

  State state_ = State::kIdle;
  Batch sent_;
  Batch next_;
  std::vector<Batch> started_;  // wait for sent_
  int64_t retries_ = 0;
  Instant deadline_;                  // for retries; never before the first attempt
  bool uses_other_protocol_ = false;  // see may_have_other_protocol()
};

// True if the cluster did not answer a Run, whether or not it was executed.
[[nodiscard]] bool is_unanswered(const Status& status);

// The protocol version is part of a Run, and the group stores the encoded reply under the id of
// ONCE. So the group rejects a repetition over the other version as a different request. The
// sender must then repeat the Run with the other version, and convert the reply.
[[nodiscard]] inline bool may_have_other_protocol(const kv::WriteOptions& options,
                                                  const Status& status) {
  return !options.key.none() && status.code() == Code::kInvalidArgument;
}
// Converts the types in complete replies to those of this protocol version. Arrays keep their
// nesting, and those of RESP2 do not become maps.
[[nodiscard]] std::string convert_replies(std::string_view replies, int protocol);

}  // namespace quorate::resp
