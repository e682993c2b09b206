// SPDX-License-Identifier: Apache-2.0
// GroupLogIndex: the in-memory index of one group's log. It knows where the log begins and ends,
// the term of each entry, and the batch that holds each entry. It does no I/O.
//
// A batch on disk consists of items, and one item can hold several consecutive entries. The index
// has one element (an EntryRun) per item, not per entry. To locate a single entry, the reader
// decodes its item. An idle group costs about 350 bytes.
//
// Invariants (check_invariants() verifies them; the tests call it after each step):
//   1. compacted <= last.
//   2. runs cover compacted+1 .. last without gap or overlap; so do terms, from compacted on.
//   3. a run without a batch (batch 0) is a hole: entries that were durable and cannot be read.
//   4. the term of a hole is known unless the run is "untold": no surviving item describes those
//      entries, so they are given the term of the entry that follows them.
#pragma once

#include <cstdint>
#include <vector>

#include "wal/run_list.h"
#include "wal/wal.h"

namespace quorate::wal {

// A run, and the index of its last entry.
struct BoundedRun : EntryRun {
  Index last;
};

class GroupLogIndex {
 public:
  explicit GroupLogIndex(GroupId group, uint32_t chunk_runs_max = RunList::kChunkRunsMax)
      : group_(group), runs_(chunk_runs_max) {}

  // Records that the entries first..last are stored at the location `run`. All old entries from
  // `first` on are dropped. REQUIRES: compacted < first <= last() + 1.
  void append(Index first, Index last, EntryRun run);
  // Records that the entries first..last are stored at the location `run`, and keeps all other
  // entries. Extends the log if necessary. Any entries between the old end and `first` are marked
  // as lost, with an unknown term (EntryRun::with_unknown_term). Compacted indexes are ignored.
  void put(Index first, Index last, EntryRun run);
  void set_term(Index first, Index last, Term term);
  // Makes the log end at index `last`, whose term is `term`. A longer log is truncated. A shorter
  // log is extended with lost entries (a hole), of which only `last` has a known term.
  void set_last(Index last, Term term);
  void compact(Index index, Term term);
  void set_state(const StoredHardState& state) { state_ = state; }

  [[nodiscard]] GroupId group() const { return group_; }
  [[nodiscard]] const StoredHardState& state() const { return state_; }
  [[nodiscard]] Index compacted() const { return compacted_; }
  [[nodiscard]] Term compacted_term() const { return compacted_term_; }
  [[nodiscard]] Index last() const { return last_; }
  [[nodiscard]] Term term_at(Index index) const;
  [[nodiscard]] Term last_term() const { return term_at(last_); }
  [[nodiscard]] const RunList& runs() const { return runs_; }
  // Returns the run that contains this entry. REQUIRES: compacted < index <= last.
  [[nodiscard]] BoundedRun run_at(Index index) const;
  [[nodiscard]] bool is_hole_at(Index index) const { return run_at(index).is_hole(); }
  [[nodiscard]] std::vector<LogHole> holes() const;
  [[nodiscard]] std::vector<TermRun> terms() const;
  [[nodiscard]] uint64_t bytes() const { return runs_.bytes(); }
  void check_invariants() const;

 private:
  void truncate(Index index);
  void extend_to(Index last, Term term);
  void replace_runs(Index last, EntryRun run);

  GroupId group_;
  StoredHardState state_;
  Index compacted_;
  Term compacted_term_;
  Index last_;
  RunList runs_;
  std::vector<TermRun> terms_;
};

}  // namespace quorate::wal
