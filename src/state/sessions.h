// SPDX-License-Identifier: Apache-2.0
// Sessions: deduplicates retried commands, so that each takes effect only once. It is part of the
// replicated state of every group.
//
// A group recognises a retry in two ways:
//   - A node that forwards a command gives it a slot in the node's session (slots.h). The session
//     is opened by its first command. The state has the last generation of each slot, but no
//     answers.
//   - A client identifies its command by a key (HTTP's Idempotency-Key). The answer is kept for a
//     while. A temporary refusal (a queue is full, a quota) is not kept: nothing was done, and the
//     same request is run when it is repeated.
//
// Sessions and keys are removed by an expiry command that the leader proposes when they are due.
//
// The client chooses the key, so an unknown key does not prove that the request is new: its answer
// may have been dropped. An answer is normally kept for ten minutes. If there are more than
// limits::kIdempotencyKeysMax answers, the retention falls to half a minute, which is still longer
// than clients retry. If their total size exceeds kSessionBytesMax, answers are dropped even
// sooner. A retry may state the time since its first attempt (key_for_retry()). The group then
// refuses the retry if an answer of that age may have been dropped (see record "f" below). A retry
// that does not state its age is executed again if its answer was dropped.
//
// Error messages are not stored, because they may differ between replicas of different releases. A
// retry gets the same code, with the default text from base/status.h.
//
// All records are in one Table, so that snapshot and digest cover them:
//   "s" id                   -> lease end stamp
//   "a" id slot              -> generation varint
//   "k" key                  -> due stamp, fingerprint of the command u64, kept u8,
//                               answer without messages
//   "f"                      -> stamp of the newest command whose "k" record was evicted early
//   "t"                      -> total timestamp jump in microseconds u64; timestamp of a new
//                               leader's first entry u64, or 0 once a command has followed
//   "r"                      -> lower bound for fencing tokens u64, id of the last restore u64
// (ids and slots big-endian; kept 0: the answer was too long to be kept)
//
// All timestamps in these records exclude the clock jumps at leader changes (see
// ApplyContext::time_without_jumps()), so that a new leader whose clock is an hour ahead does not
// make the replicas forget answers.
#pragma once

#include <algorithm>
#include <cstdint>
#include <initializer_list>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/slots.h"
#include "state/table.h"

namespace quorate::state {

// Derives the internal deduplication key from a client's idempotency key `name`. Two users may
// choose the same name, such as an order number. So the result also depends on `scope`: the user
// and the kind of request. All nodes must compute the same key, because a retry may go to another
// node.
[[nodiscard]] IdempotencyKey scoped_key(std::initializer_list<std::string_view> scope,
                                        std::string_view name);
// Stored answers are dropped after a while, so a late retry could be executed twice. To prevent
// that, this function returns a copy of `key` with the age of the retry, `retry_age`. The group
// refuses the retry if it may already have dropped answers of that age. `retry_age` must be an
// upper bound on the time from the first attempt until the retry is applied. The age is stored in
// the key's last three bytes, which are zero in IdempotencyKey::of(). An existing larger age is
// kept.
[[nodiscard]] IdempotencyKey key_for_retry(const IdempotencyKey& key, Duration retry_age);
// Returns the age that key_for_retry() has stored in the key, or zero if there is none.
[[nodiscard]] Duration age_of(const IdempotencyKey& key);

// Caches the latest answer for each slot of a session (slots.h), so that a command resent by a node
// gets its original answer. Every replica fills the cache while applying commands. Digests and
// snapshots do not include the cache. When the cache exceeds limits::kSessionBytesMax, the older
// half of the answers is dropped.
class SlotAnswerCache {
 public:
  void put(SessionId session, const SessionSlot& session_slot, std::string_view answer);
  void erase(SessionId session);
  // Appends the cached answer for the slot and generation in `session_slot`, or returns false if
  // there is none.
  [[nodiscard]] bool find(SessionId session, const SessionSlot& session_slot,
                          std::string& answer) const;
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  struct CachedAnswer {
    uint64_t generation = 0;
    uint64_t position = 0;  // the value of total_bytes_written_ when the answer was stored
    std::string answer;     // empty: there is none
  };

  void drop_older_half();

  std::map<SessionId, std::vector<CachedAnswer>> sessions_;  // each vector is indexed by slot
  size_t bytes_ = 0;                                         // total size of the stored answers
  uint64_t total_bytes_written_ = 0;  // total size of all answers ever stored
};

// A log command for ServiceId::kNode. It removes expired sessions, and expired answers that were
// stored under idempotency keys.
struct ExpireSessions {
  Stamp through;
  uint64_t records_max = 0;
};
[[nodiscard]] std::string encode(const ExpireSessions& command);

class Sessions : private Table::RestoreObserver {
 public:
  static constexpr int64_t kAnswerRetentionMillisMin = 30 * 1'000;

  enum class DedupAction : uint8_t {
    kRun,     // a new command: run it, then store its answer
    kReplay,  // a duplicate: `answer` holds the original answer
    kRefuse,  // do not run it; `refusal` says why
  };
  struct DedupVerdict {
    DedupAction action = DedupAction::kRun;
    Status refusal;
  };

  // Must be called for a new leader's first entry. The new leader's clock may differ from the old
  // leader's. So the time between this entry and the next command counts as a clock jump
  // (ApplyContext::clock_jumps), not as elapsed time.
  void on_new_leader(const ApplyContext& context);
  // Returns the context in which commands are applied. It extends `context` with the sum of the
  // clock jumps at leader changes (`clock_jumps`) and the lower bound for fencing tokens
  // (`token_floor`). Call it for each log entry that has commands, and pass the result to the
  // functions below.
  [[nodiscard]] ApplyContext with_session_state(const ApplyContext& context) {
    if (leader_since_ != Stamp()) {
      count_clock_jump(context.at);
    }
    return {context.at, context.index + token_floor_, clock_jumps_, nullptr, token_floor_};
  }

  // The deduplication check: decides whether to execute the command, return its stored answer, or
  // reject it. REQUIRES: the command has a session or an idempotency key.
  [[nodiscard]] DedupVerdict admit(const BatchCommand& command, const ApplyContext& context,
                                   std::string& answer) const;
  // The leader runs some commands, such as scripts, before it logs them (speculative execution).
  // Returns the context for such a run: the same as from with_session_state(), but without changing
  // the state.
  [[nodiscard]] ApplyContext predicted_context(const ApplyContext& context) const;
  // True if admit() would return kRun now. REQUIRES: as for admit().
  [[nodiscard]] bool would_run(const BatchCommand& command, const ApplyContext& context) const;
  // Records the command and its answer, so that a retry is recognised. REQUIRES: admit() returned
  // kRun for this command, and it was executed.
  void store_answer(const BatchCommand& command, const ApplyContext& context,
                    std::string_view answer);
  // Applies an encoded ExpireSessions, and appends the encoded answer.
  void apply(std::string_view body, const ApplyContext& context, std::string& answer);

  // Records that the restore `id` has replaced the group's state with a backup at the time `at`.
  // `restored` is the Sessions object from that backup.
  void record_restore(uint64_t id, const Sessions& restored, Stamp at);

  [[nodiscard]] bool is_open(SessionId id) const;
  [[nodiscard]] bool was_restored_by(uint64_t id) const;

  // Returns when the next session or stored answer expires, on the leader's clock. Stored deadlines
  // exclude the clock jumps at leader changes, so the sum of the jumps is added here.
  [[nodiscard]] Stamp next_due() const {
    const Stamp next = first_due();
    if (next == Stamp::never()) {
      return next;
    }
    return next + clock_jumps_;
  }
  [[nodiscard]] std::string due_command(Stamp now) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const {
    return table_.memory_bytes() + leases_.memory_bytes() + key_expiries_.memory_bytes() +
           slot_answers_.bytes();
  }

 private:
  void count_clock_jump(Stamp at);
  void store_clock_jumps();
  [[nodiscard]] Stamp first_due() const { return std::min(leases_.next(), key_expiries_.next()); }
  [[nodiscard]] DedupVerdict admit_slot(const BatchCommand& command, std::string& answer) const;
  [[nodiscard]] DedupVerdict admit_key(const BatchCommand& command, const ApplyContext& context,
                                       std::string& answer) const;
  [[nodiscard]] bool may_have_evicted(Stamp sent_at, Stamp now) const;
  void store_in_slot(const BatchCommand& command, const ApplyContext& context,
                     std::string_view answer);
  void store_by_key(const BatchCommand& command, const ApplyContext& context,
                    std::string_view answer);
  void enforce_size_limits(Stamp now);
  void evict_oldest_keys();

  // Opens the session, or extends its lease.
  void renew(SessionId id, Stamp now);
  void expire(const ExpireSessions& command, const ApplyContext& context);
  size_t close_oldest_session();
  void remove_first_key();

  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  // Expiry queues, rebuilt from table_ on restore. Their items are keys of table_.
  DeadlineQueue leases_;          // every session
  DeadlineQueue key_expiries_;    // every keyed answer, by its age
  SlotAnswerCache slot_answers_;  // not part of the replicated state
  // `clock_jumps_` is the sum of all clock jumps at leader changes. It and `leader_since_` are
  // stored in table_ (under the key "t"), and cached here because every command needs them.
  Duration clock_jumps_;
  Stamp leader_since_;  // timestamp of a new leader's first entry; zero once a command has followed
  uint64_t token_floor_ = 0;  // from the record "r"
};

}  // namespace quorate::state
