// SPDX-License-Identifier: Apache-2.0
// Proposals: the commands of one group between the request and its answer, on the replica that
// accepted them as leader.
//
//   add()  ->  open batch  ->  take_batch()/proposed()  ->  in flight  ->  answered by apply
//
// There is no batching window: the open batch is whatever arrived since the last one was taken. A
// command that would make it too long for one entry begins another batch. An entry in flight ends
// in exactly one of three ways, told apart by the (index, term) at which it was proposed:
//   1. an entry of the same term is applied at its index: its commands get their answers;
//   2. an entry of another term is applied there: the commands were not carried out, and are
//      returned to be proposed again. If a later command of the group has left this node meanwhile,
//      their order would change: they fail with kUnavailable, which is safe to retry;
//   3. neither is known when a command times out, or a snapshot jumped over the index:
//      kUnknownOutcome.
// A command with kOwnSession is logged without a session: the three ways need none. It has that
// session again when it is given back, and it is given back even if it was overtaken.
//
// Losing the leadership answers nothing by itself: the next leader may still commit the entry.
#pragma once

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/proposer.h"

namespace quorate::node {

class Proposals {
 public:
  explicit Proposals(GroupId group, NodeId node) : group_(group), node_(node) {}

  // ---- the open batch ---------------------------------------------------------------------------
  void add(const state::Command& command, state::Done&& done, Instant deadline,
           bool is_speculative = false);
  [[nodiscard]] bool has_batch() const { return !full_.empty() || !open_.empty(); }
  // The size of the commands that wait to be taken.
  [[nodiscard]] size_t batch_bytes() const {
    return full_.empty() ? batch_.bytes() : limits::kRequestBytesMax;
  }
  [[nodiscard]] size_t pending() const { return pending_; }

  // The payload that take_batch() would take; nothing is added to it any more. REQUIRES:
  // has_batch().
  [[nodiscard]] const Buffer& next_batch();
  // True if that batch has a tried command.
  [[nodiscard]] bool next_is_speculative() const {
    return full_.empty() ? open_is_speculative_ : full_.front().is_speculative;
  }
  // Makes the commands after the first `count` a batch of their own. REQUIRES: next_batch() was
  // called.
  void cut_next(size_t count);
  // Takes the oldest batch's payload; it must be followed by proposed() or refused(). The entry may
  // have replacements for its commands: the originals are given back if it is displaced.
  [[nodiscard]] Buffer take_batch();
  // The number of batches that were taken, or lost a command that timed out. It tells whether the
  // next batch is still the same one.
  [[nodiscard]] uint64_t batches_taken() const { return batches_taken_; }
  void proposed(Index index, Term term);
  void refused(const Status& status);
  // Takes the batches apart: their commands are in no log, and may be proposed elsewhere. The views
  // of a command are valid during the call.
  using TakeBack = UniqueFunction<void(const state::BatchCommand&, state::Done, Instant deadline)>;
  void give_back(TakeBack take_back);
  // The same for the oldest batch alone. REQUIRES: next_batch() was called.
  void give_back_next(TakeBack take_back);

  // ---- outcomes ---------------------------------------------------------------------------------
  // Entry (index, term) is being applied. Returns true if it was proposed here: then answer()
  // follows for each of its commands in order, and finish() ends it. Entries that it displaced must
  // be given back.
  [[nodiscard]] bool begin_apply(Index index, Term term);
  [[nodiscard]] bool has_displaced() const { return !displaced_.empty(); }
  // They go from the last to the first, so that each may be put before the one that came after it.
  void give_back_displaced(TakeBack take_back);
  // True if callers wait for commands in flight, which may still be given back.
  [[nodiscard]] bool outcome_open() const;
  // A later command of the group leaves this node: commands in flight are not given back any more.
  void overtake();
  void answer(size_t ordinal, const Status& status, std::string_view answer, const state::Origin&);
  void finish();
  // True between begin_apply() and finish(): an entry that is applied in parts has answers to come.
  [[nodiscard]] bool is_applying() const { return !applying_.empty(); }
  // A snapshot replaced everything through `index`.
  void jumped_over(Index index);
  // Fails commands that have waited too long. Call it regularly. The oldest batch is left alone
  // while it is being tried.
  void sweep(Instant now, bool is_speculating = false);
  // The replica is removed, so no more outcomes will be known.
  void abandon();

 private:
  struct Pending {
    Pending(state::Done&& done_in, Instant deadline_in, bool is_speculative_in, bool is_own_in)
        : done(std::move(done_in)),
          deadline(deadline_in),
          is_speculative(is_speculative_in),
          is_own(is_own_in) {}

    state::Done done;
    Instant deadline;
    bool is_speculative;
    bool is_own;  // it came with kOwnSession
  };
  struct Flight {
    Index index;
    Term term;
    Buffer payload;
    std::vector<Pending> commands;
    Instant earliest = Instant::never();  // of those that still wait; never: nobody does
    bool overtaken = false;
  };

  struct Batch {
    Buffer payload;
    std::vector<Pending> commands;
    bool is_speculative = false;
  };

  [[nodiscard]] Batch close_batch();
  void fail(std::vector<Pending>& commands, const Status& status);
  // Removes the commands for which `leaves(ordinal, pending)` is true, and returns them.
  template <class Leaves>
  [[nodiscard]] static Batch split(Batch& batch, const Leaves& leaves);
  void give_back(Batch batch, TakeBack& take_back);
  void give_back(Flight& flight, TakeBack& take_back);
  void give_back(state::BatchCommand command, Pending& pending, TakeBack& take_back);
  void sweep_batches(Instant now, bool is_speculating);
  void sweep(Flight& flight, Instant now, const Status& status);

  const GroupId group_;
  const NodeId node_;
  state::BatchWriter batch_;
  std::vector<Pending> open_;
  bool open_is_speculative_ = false;
  std::vector<Batch> full_;     // before the open one, the oldest first
  std::vector<Pending> taken_;  // between take_batch() and proposed()
  Buffer taken_payload_;        // likewise
  uint64_t batches_taken_ = 0;
  std::vector<Flight> flights_;    // by rising index
  std::vector<Flight> displaced_;  // by rising index, until they are given back
  std::vector<Pending> applying_;
  std::vector<std::vector<Pending>> spare_;  // emptied vectors, for their capacity
  size_t pending_ = 0;
};

}  // namespace quorate::node
