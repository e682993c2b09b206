// SPDX-License-Identifier: Apache-2.0
// Log: the part of its log that a replica holds in memory: every term, the newest entries, how much
// is durable, and which entries were lost.
//
//        base                 cached from                taken           last
//   ------|----------------------|-----------------------|----------------|
//   snap-   terms known by runs;   entries in memory        not yet handed
//   shot    entries in the WAL     (and in the WAL)         to the owner
//
// Durability runs behind by persist points: each Ready has a number, the owner reports numbers as
// they become durable, in order. A truncation clamps every point that is still on its way, so the
// late completion of a replaced entry acknowledges nothing (entry 7 of term 2, replaced by entry 7
// of term 3: the completion of the first is not that of the second).
//
// Holes are entries that were durable once and cannot be read any more. Their terms are known, so
// an entry of another replica with the same index and term is the very same entry.
//
// Invariants: base <= persisted, taken <= last; cached entries are contiguous and end at last;
// terms never fall along the log; holes lie in (base, last], sorted and apart.
#pragma once

#include <cstdint>
#include <vector>

#include "raft/ready.h"
#include "raft/types.h"

namespace quorate::raft {

// The size that an entry counts for in memory and in a message, for every limit in bytes.
[[nodiscard]] size_t cost_of(const Entry& entry);

// Makes the result of recovery consistent. There are two cases. Entries after the snapshot with a
// smaller term than the snapshot's are left over from a log that an installed snapshot replaced (no
// log with the snapshot's last entry has such successors): they are dropped. A log that begins only
// after the snapshot's end, or that ends before the commit index on disk, has lost entries: it is
// suspect.
[[nodiscard]] Restored mended(Restored restored);

class Log {
 public:
  // `restored` must come from mended().
  explicit Log(const Restored& restored);

  [[nodiscard]] Index base() const { return base_; }
  [[nodiscard]] Term base_term() const { return runs_.front().term; }
  [[nodiscard]] Index last() const { return last_; }
  [[nodiscard]] Term last_term() const { return runs_.back().term; }
  // Zero outside [base, last].
  [[nodiscard]] Term term_at(Index index) const;
  // The largest index in [base, upto] whose term is at most `term`; zero if there is none.
  [[nodiscard]] Index last_with_term_at_most(Index upto, Term term) const;
  // Null if the entry is not in memory, because it is too old, does not exist yet, or was lost.
  [[nodiscard]] const Entry* find(Index index) const;
  [[nodiscard]] Index cached_from() const;
  [[nodiscard]] size_t cached_bytes() const { return cached_bytes_; }
  // Cached entries from `first` on: at least one, as many as `bytes_max` allows.
  [[nodiscard]] Entries copy(Index first, size_t bytes_max) const;

  // REQUIRES: entry.index == last + 1, entry.term >= last_term.
  void append(Entry entry);
  // Drops everything after `keep`. REQUIRES: base <= keep.
  void truncate(Index keep);
  // A snapshot covers everything through `base`.
  void compact(Index base);
  // The log restarts after an installed snapshot. Writes that are still under way no longer count.
  void reset(Index base, Term term);
  // Drops durable entries through `applied` until the cache fits. A `bytes_max` of 0 also frees the
  // memory.
  void evict(Index applied, size_t bytes_max);

  // ---- durability ---------------------------------------------------------------------------
  // True if entries wait to be handed to the owner.
  [[nodiscard]] bool untaken() const { return taken_ < last_ || !fills_.empty(); }
  // Hands entries over as part of the Ready with this number: either the recovered entries of one
  // hole, or everything new.
  void hand_over(uint64_t number, Entries& entries);
  // The same for the case that the newest entry is the only one, and the owner already has it.
  void take_newest(uint64_t number);
  void on_persisted(uint64_t number);
  [[nodiscard]] Index persisted() const { return persisted_; }
  [[nodiscard]] Index taken() const { return taken_; }
  // The log can be read back after a crash through this index.
  [[nodiscard]] Index durable() const;

  // ---- holes --------------------------------------------------------------------------------
  // Counts entries that were lost, and those that were recovered but are not yet durable.
  [[nodiscard]] bool has_holes() const { return !holes_.empty() || !filling_.empty(); }
  [[nodiscard]] const std::vector<Hole>& holes() const { return holes_; }
  // The last index before the first entry after `applied` that the owner cannot read.
  [[nodiscard]] Index readable_after(Index applied) const;
  // The last entry is in a hole, or found again and not yet durable.
  [[nodiscard]] bool end_lost() const;
  // The last index before the first hole, found again or not.
  [[nodiscard]] Index whole() const;
  void lose(Hole hole);
  // True if the entry lay in a hole and is the one that was lost.
  bool fill(const Entry& entry);

  void check_invariants() const;

 private:
  struct Point {
    uint64_t number;
    Index last;
  };
  struct Filling {
    Index index;
    uint64_t number;  // of the Ready that took it; zero: none yet
  };

  [[nodiscard]] size_t cached() const { return entries_.size() - head_; }
  void note_term(Index index, Term term);
  void drop_front(size_t count);
  void cut_holes_after(Index keep);
  void cut_holes_through(Index base);
  void take_fills(uint64_t number, Entries& entries);
  void note_taken(uint64_t number);

  Index base_;
  Index last_;
  Index taken_;
  Index persisted_;
  size_t head_ = 0;  // entries_ before it are gone: a queue in a vector
  size_t cached_bytes_ = 0;
  // There are few points in a busy group whose followers keep up. They are stored inline, so that a
  // loop over many groups does not follow a pointer for each.
  Few<Point, 2> points_;
  Few<TermRun, 2> runs_;  // the first starts at base
  std::vector<Hole> holes_;
  std::vector<Filling> filling_;
  std::vector<Entry> fills_;  // not yet taken; sorted
  Few<Entry, 2> entries_;
};

}  // namespace quorate::raft
