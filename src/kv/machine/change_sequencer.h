// SPDX-License-Identifier: Apache-2.0
// ChangeSequencer: gives each change in a Raft group a sequence number, its revision, and appends
// the change to the in-memory history that watchers read.
//
// The revision grows by one with each of these events:
//   - a Pub/Sub message;
//   - a change to a key, to its TTL, or to an element of a collection;
//   - a flush of a database;
//   - a change to the settings or indexes of a keyspace.
// Apart from the table of records, the revision is the only replicated state.
//
// Pub/sub messages have a second history, so that key changes cannot displace them. The main
// history has an empty placeholder for each message.
//
// Invariant: history().end() equals revision(), except while set_speculating() is in effect.
#pragma once

#include <cstdint>

#include "kv/machine/history.h"

namespace quorate::kv {

class ChangeSequencer {
 public:
  struct Savepoint {
    Revision revision;
    ChangeHistory::Savepoint history;
    ChangeHistory::Savepoint pubsub_history;
  };

  explicit ChangeSequencer(size_t history_bytes_max = limits::kKvHistoryBytesMax)
      : history_(history_bytes_max), pubsub_history_(history_bytes_max) {}

  // Call begin_entry() before applying a log entry, and begin_command() before each command in it.
  // The history has size limits per entry and per command (history.h), and starts counting again.
  void begin_entry() { history_.begin_entry(); }
  void begin_command(Stamp at) {
    command_time_ = at;
    history_.begin_command();
    pubsub_history_.begin_command();
  }
  // Assigns the next revision and the current command's timestamp to the change, and appends it to
  // the history.
  void append(ChangeHistory::Entry&& entry) {
    entry.change.revision = ++revision_;
    entry.timestamp = command_time_;
    if (is_speculating_) {
      return;
    }
    if (entry.change.is_pubsub() || entry.change.kind == Change::Kind::kKeyspaceDropped) {
      pubsub_history_.append(entry);
      entry.change.key = entry.change.value = {};
    } else if (omits_values_) {
      entry.change.value = entry.change.previous = {};
      entry.change.had_previous = false;
      entry.uncompressed_sizes = {};
    }
    history_.append(entry);
  }
  // Shorthand for append(), for a change without compressed values. Callers use record_change() for
  // changes that watchers of keys do not receive, such as a new TTL, a Pub/Sub message or changed
  // settings.
  void record_change(KeyspaceId keyspace, const Change& change, Stamp expires = Stamp::never()) {
    append({.keyspace = keyspace, .change = change, .expires = expires});
  }
  // Records a change of an internal record (a "row"), such as an element of a collection. Advances
  // the revision but adds nothing to the history, because watchers only receive changes of keys.
  void record_row_changes(uint64_t count) {
    revision_ = revision_ + count;
    if (!is_speculating_) {
      history_.skip_to(revision_);
    }
  }
  // Keeps values out of the history from now on. Only watches read them.
  void omit_values() { omits_values_ = true; }
  void bump_wake_count() { ++wake_count_; }
  // The leader runs some commands, such as scripts, before replicating them (speculative
  // execution). Watchers must not see those changes, so they get revisions but are not written to
  // the history. The caller must roll them back afterwards (see roll_back_to()).
  void set_speculating(bool is_speculating) { is_speculating_ = is_speculating; }
  void roll_back_to(const Savepoint& savepoint) {
    revision_ = savepoint.revision;
    history_.roll_back_to(savepoint.history);
    pubsub_history_.roll_back_to(savepoint.pubsub_history);
  }
  // Drops the history. The next change gets the revision that follows `revision`.
  void reset(Revision revision) {
    revision_ = revision;
    history_.reset(revision);
    pubsub_history_.reset(revision);
  }

  [[nodiscard]] Savepoint savepoint() const {
    return {revision_, history_.savepoint(), pubsub_history_.savepoint()};
  }
  [[nodiscard]] Revision revision() const { return revision_; }
  [[nodiscard]] const ChangeHistory& history() const { return history_; }
  // The history of Pub/Sub messages, which is kept apart from history(). It includes the events
  // that end subscriptions: kSubscriptionsDropped (a subscribed node is gone) and kKeyspaceDropped
  // (a keyspace was dropped).
  [[nodiscard]] const ChangeHistory& pubsub_history() const { return pubsub_history_; }
  // The time of the current command.
  [[nodiscard]] Stamp command_time() const { return command_time_; }
  // A counter that grows with each Pub/Sub message, and with each change that may unblock a waiting
  // command such as BLPOP or SUBSCRIBE. It is local to this replica.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  [[nodiscard]] bool is_speculating() const { return is_speculating_; }

 private:
  Revision revision_;
  Stamp command_time_;
  uint64_t wake_count_ = 0;
  bool is_speculating_ = false;
  bool omits_values_ = false;
  ChangeHistory history_;
  ChangeHistory pubsub_history_;
};

}  // namespace quorate::kv
