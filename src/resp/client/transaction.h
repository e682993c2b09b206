// SPDX-License-Identifier: Apache-2.0
// Transaction: the commands that a connection has queued since MULTI, and the keys that it watches.
//
//            begin()               abort(): a command was rejected
//   kNone  ---------->  kQueuing  --------------------------------->  kAborted
//     ^                    |                                             |
//     +--------------------+---------------------------------------------+
//                             extract(): EXEC, DISCARD or RESET
//
// EXEC sends the data commands to their Raft group as one atomic request (kv::RedisBatch). That
// request also checks that the watched keys still have the revisions and expiry times that WATCH
// saw. The connection runs the other commands, such as INFO, after the commit.
//
// A small transaction of data commands that watches nothing needs no request of its own. It joins
// the next batch of its group's Pipeline, in which it is still atomic.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/assert.h"
#include "listener/byte_budget.h"
#include "resp/commands/command_table.h"

namespace quorate::resp {

class Transaction {
 public:
  enum class State : uint8_t { kNone, kQueuing, kAborted };
  struct QueuedCommand {
    const CommandTable::Entry* entry;
    uint32_t offset;  // in QueuedState::encoded
    bool runs_in_state_machine;
  };
  struct WatchedKey {
    redis::DbIndex db;
    std::string key;
    Revision mod_revision;    // zero if the key did not exist
    uint64_t expiry_micros;   // the key's expiry time, as in kv::Item::expiry_micros()
    Revision watch_revision;  // for a missing key, the group's revision at the WATCH
  };
  struct QueuedState {
    explicit QueuedState(listener::ByteReservation memory) : reservation(std::move(memory)) {}
    // The result is valid until the next call.
    [[nodiscard]] Arguments arguments_of(const QueuedCommand& command);

    std::vector<QueuedCommand> commands;
    std::vector<WatchedKey> watched_keys;
    std::string encoded;                    // the commands; see redis::append_command()
    std::vector<std::string_view> decoded;  // the last result of arguments_of()
    std::string first_error;                // empty unless the transaction is aborted
    size_t command_bytes = 0;
    size_t watched_bytes = 0;
    size_t post_commit_command_count = 0;  // commands such as INFO, which run after the commit
    size_t slow_command_count = 0;  // commands that the connection runs itself, without kFast
    bool needs_own_batch = false;   // it has a SELECT, or a command that the connection runs itself
    listener::ByteReservation reservation;
  };

  // The memory of queued commands and watched keys counts against the node-wide limit that
  // `reservation` belongs to.
  explicit Transaction(listener::ByteReservation reservation)
      : reservation_(std::move(reservation)) {}

  // REQUIRES: state() is kNone.
  void begin() {
    ASSERT(!is_open() && queued_count() == 0);
    state_ = State::kQueuing;
  }
  // Makes EXEC fail, because a command was rejected after MULTI. Does nothing outside a
  // transaction.
  void abort(std::string_view error) {
    if (state_ == State::kQueuing) {
      state_ = State::kAborted;
      contents().first_error = error;
    }
  }
  // queue() and watch() return an error message, or "" on success. A failed call adds nothing.
  [[nodiscard]] std::string_view queue(CommandTable::Entry& entry, Arguments arguments,
                                       bool runs_in_state_machine);
  [[nodiscard]] std::string_view watch(std::span<const WatchedKey> keys);
  // REQUIRES: state() is kNone.
  void unwatch() {
    ASSERT(!is_open());
    contents_.reset();
  }
  // Ends the transaction and all watches, and returns their data.
  std::unique_ptr<QueuedState> extract();

  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] bool is_open() const { return state_ != State::kNone; }
  [[nodiscard]] size_t queued_count() const { return contents_ ? contents_->commands.size() : 0; }
  [[nodiscard]] size_t queued_bytes() const { return contents_ ? contents_->command_bytes : 0; }
  // True if the queued commands and the watched keys allow it to share a batch with other commands.
  [[nodiscard]] bool is_shareable() const;
  [[nodiscard]] size_t watched_count() const {
    return contents_ ? contents_->watched_keys.size() : 0;
  }

 private:
  QueuedState& contents();

  // A handle to the node's memory budget. No bytes are charged to this handle: each transaction
  // creates its own ByteReservation from it.
  listener::ByteReservation reservation_;
  State state_ = State::kNone;
  std::unique_ptr<QueuedState> contents_;  // null while nothing is queued or watched
};

}  // namespace quorate::resp
