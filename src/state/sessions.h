// SPDX-License-Identifier: Apache-2.0
// Sessions: make retries exactly-once. They are part of the state of every group.
//
// A client opens a session and numbers its commands. The last answers of each session are kept, and
// a repeated number gets its answer again instead of being applied. A client without a session may
// identify a command by a key instead (HTTP's Idempotency-Key); its answer is kept for a while.
//
//   sequence   ... floor | floor + 1 ... highest | highest + 1 ...
//              refused   | repeated, or run if   | run
//                        | it never came         |      floor = highest - kSessionAnswersMax
//
// A temporary refusal (a queue is full, a quota) is not kept: nothing was done, and the same
// request is run when it is repeated.
//
// A session ends by close, or by an expiry command that the leader proposes when its lease has run
// out. It never ends by a stamp alone, so that a new leader can grant a grace period by delaying
// that command. A command whose answer may have been forgotten is refused, never run again.
//
// A key is chosen by the client, so an unknown key does not show whether the request is new. Its
// answer is kept for ten minutes; if there are more than limits::kKeyedAnswersMax, for half a
// minute, which is longer than clients repeat a request; if those need more than kSessionBytesMax,
// for less. A repeated request may contain the time since its first attempt, by repeated(). Then it
// is refused if its answer may have been forgotten; record "f" shows that. Without this time it is
// run again.
//
// The texts of refusals are not kept: they are for people, and would differ between replicas of
// different releases. A retry gets the same code, with the text of base/status.h.
//
// The session of a node (slots.h) is opened by its first command, and keeps no answers in the
// state.
//
// All records are in one Table, so that snapshot and digest cover them:
//   "c"                      -> the greatest session id ever given, u64
//   "s" id                   -> ttl millis varint, lease end stamp, highest sequence varint
//   "a" id sequence          -> kept u8, answer without words
//   "a" id 1 + slot          -> generation varint, in the session of a node
//   "k" key                  -> due stamp, fingerprint of the command u64, kept u8, answer likewise
//   "f"                      -> stamp of the newest keyed command that was forgotten early
//   "t"                      -> micros that the stamps have leapt u64, stamp of a new leader's
//                               first entry u64 until the first command after it, then 0
// (ids and sequences big-endian; kept 0: the answer was too long to be kept)
//
// All stamps in these records are in measured time (machine.h), so that a leader whose clock is an
// hour ahead does not make replicas forget answers.
#pragma once

#include <algorithm>
#include <cstdint>
#include <initializer_list>
#include <string>
#include <string_view>

#include "base/status.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/node_commands.h"
#include "state/slots.h"
#include "state/table.h"

namespace quorate::service {

// The key of a request that its client has named. Users choose names independently of each other,
// often from what they work on, such as an order number. So a name only counts within its scope:
// the user and the kind of request. All nodes must make the same key, because a retry may go to
// another one.
[[nodiscard]] CommandKey scoped_key(std::initializer_list<std::string_view> scope,
                                    std::string_view name);
// Marks the key of a repeated request, which was first sent at most `since` ago when this one is
// applied. The time is in the last three bytes, which are zero in CommandKey::of(). A key that has
// a longer time already keeps it.
[[nodiscard]] CommandKey repeated(const CommandKey& key, Duration since);

class Sessions : private Table::RestoreObserver {
 public:
  static constexpr int64_t kKeyedAnswerMillisMin = 30 * 1'000;

  enum class Gate : uint8_t {
    kRun,     // not seen before: run it, then keep() its answer
    kRepeat,  // done before: `answer` is that of the first time
    kRefuse,  // nothing may be run: see the status
  };
  struct Verdict {
    Gate gate = Gate::kRun;
    Status refusal;
  };

  // No clock measures the time between a new leader's first entry and the first commands after it.
  void on_new_leader(const Moment& moment);
  // Returns the moment of an entry with commands, with `leapt` filled in. All functions below need
  // it.
  [[nodiscard]] Moment attended(const Moment& moment) {
    if (leader_since_ != Stamp()) {
      count_leap(moment.at);
    }
    return {moment.at, moment.index, leapt_};
  }

  // Before: the command has a session or a key. Renews the session's lease.
  [[nodiscard]] Verdict admit(const BatchCommand& command, const Moment& moment,
                              std::string& answer);
  // Returns what attended() will return for the next entry.
  [[nodiscard]] Moment foreseen(const Moment& moment) const;
  // True if admit() would return kRun now. Before: as for admit().
  [[nodiscard]] bool would_run(const BatchCommand& command, const Moment& moment) const;
  // Before: admit() returned kRun for this command, and it was run.
  void keep(const BatchCommand& command, const Moment& moment, std::string_view answer);
  // Applies a command of the node itself, and appends the encoded answer.
  void apply(std::string_view body, const Moment& moment, std::string& answer);

  [[nodiscard]] bool is_open(SessionId id) const;
  [[nodiscard]] size_t open_count() const { return leases_.size(); }

  // The next due time as a stamp of the leader.
  [[nodiscard]] Stamp next_due() const {
    const Stamp next = first_due();
    return next == Stamp::never() ? next : next + leapt_;
  }
  [[nodiscard]] std::string due_command(Stamp now) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const {
    return table_.memory_bytes() + leases_.memory_bytes() + keyed_.memory_bytes() +
           slot_answers_.bytes();
  }

 private:
  struct Session {
    int64_t ttl_millis = 0;
    Stamp end;
    uint64_t highest = 0;
  };

  void count_leap(Stamp at);
  void store_leap();
  [[nodiscard]] Stamp first_due() const { return std::min(leases_.next(), keyed_.next()); }
  // `session` is that of a client's command, or null if it is not open.
  [[nodiscard]] Verdict judge(const BatchCommand& command, const Session* session,
                              const Moment& moment, std::string& answer) const;
  [[nodiscard]] Verdict admit_session(const BatchCommand& command, const Session* session,
                                      std::string& answer) const;
  [[nodiscard]] Verdict admit_slot(const BatchCommand& command, std::string& answer) const;
  [[nodiscard]] Verdict admit_key(const BatchCommand& command, const Moment& moment,
                                  std::string& answer) const;
  [[nodiscard]] bool may_have_forgotten(Stamp sent, Stamp now) const;
  void keep_in_session(const BatchCommand& command, std::string_view answer);
  void keep_in_slot(const BatchCommand& command, const Moment& moment, std::string_view answer);
  void keep_by_key(const BatchCommand& command, const Moment& moment, std::string_view answer);
  void make_room(Stamp now);
  void forget_oldest_keys();

  Status open(const OpenSession& command, const Moment& moment, SessionLease& lease);
  [[nodiscard]] Session add_session(SessionId id, Duration ttl, const Moment& moment);
  Status touch(SessionId id, const Moment& moment, SessionLease& lease);
  void close(SessionId id);
  void expire(const ExpireSessions& command, const Moment& moment);
  size_t close_first_due();
  void remove_first_key();

  [[nodiscard]] static Session session_of(std::string_view record);
  [[nodiscard]] bool load(SessionId id, Session& session) const;
  void store(const Table::Place& place, const Session& session);
  void renew(SessionId id, Session& session, Stamp at);
  void forget_answers(SessionId id, uint64_t after, uint64_t through);
  [[nodiscard]] SessionId next_id();
  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  // Derived from table_; the items are its keys.
  Due leases_;                // every session
  Due keyed_;                 // every keyed answer, by its age
  SlotAnswers slot_answers_;  // no state
  // Copies of record "t", which each command needs.
  Duration leapt_;
  Stamp leader_since_;  // Stamp(): it has had commands since
};

}  // namespace quorate::service
