// SPDX-License-Identifier: Apache-2.0
// Log: the in-memory part of a replica's log. It knows the term of every entry, caches the newest
// entries, and tracks which entries are durable and which were lost.
//
//        base                 cached from                taken           last
//   ------|----------------------|-----------------------|----------------|
//   snap-   entries in the WAL;    entries in memory       entries only
//   shot    only terms in memory   and in the WAL          in memory
//
// The class does no I/O. It hands new entries to its caller in numbered batches; `submitted` is the
// last entry handed out. The caller writes them to the WAL and reports each batch's number when its
// write is durable, which advances `persisted`. A write does not count for entries that were
// truncated while it was in progress. For example, if entry 7 of term 2 is replaced by entry 7 of
// term 3, completing the write of the old entry does not mark the new entry as durable.
//
// A hole is a range of "lost" entries: they were durable once, but can no longer be read from disk.
// Their terms are still known, so a peer's entry with the same index and term can replace each one.
//
// Invariants: base <= persisted <= taken <= last; cached entries are contiguous and end at last;
// terms never decrease along the log; holes lie in (base, last], sorted and disjoint.
#pragma once

#include <cstdint>
#include <vector>

#include "raft/ready.h"
#include "raft/types.h"

namespace quorate::raft {

// Returns the size of an entry for the purpose of memory and message limits: its payload plus a
// fixed overhead.
[[nodiscard]] size_t entry_size(const Entry& entry);

// Makes the state that was recovered from disk consistent. There are two cases:
// - If the entries after the snapshot have a smaller term than the snapshot, they are dropped.
//   Terms never decrease along a log, so such entries come from a log that the snapshot replaced.
// - If there is a gap between the snapshot and the log, or the log ends before the saved commit
//   index, entries were lost. `tail_suspect` is then set, which keeps the replica from voting.
[[nodiscard]] RestoredState reconcile_restored_state(RestoredState restored);

class Log {
 public:
  // REQUIRES: reconcile_restored_state() has made the recovered state `restored` consistent.
  explicit Log(const RestoredState& restored);

  [[nodiscard]] Index base() const { return base_; }
  [[nodiscard]] Term base_term() const { return term_runs_.front().term; }
  [[nodiscard]] Index last() const { return last_; }
  [[nodiscard]] Term last_term() const { return term_runs_.back().term; }
  // Returns the term of the entry at `index`, or zero if `index` is outside [base(), last()].
  [[nodiscard]] Term term_at(Index index) const;
  // The largest index in [base, upto] whose term is at most `term`; zero if there is none.
  [[nodiscard]] Index last_with_term_at_most(Index upto, Term term) const;
  // Null if the entry is not in memory, because it is too old, does not exist yet, or was lost.
  [[nodiscard]] const Entry* find(Index index) const;
  [[nodiscard]] Index first_cached() const;
  [[nodiscard]] size_t cached_bytes() const { return cached_bytes_; }
  // Returns cached entries from `first` on, up to `bytes_max`, but at least one.
  [[nodiscard]] Entries copy_entries(Index first, size_t bytes_max) const;

  // REQUIRES: entry.index == last + 1, entry.term >= last_term.
  void append(Entry entry);
  // Drops everything after `last_kept`. REQUIRES: base <= keep.
  void truncate(Index last_kept);
  // Drops the entries through `base`, which a snapshot now covers.
  void compact(Index base);
  // Empties the log after a snapshot was installed, so that it continues after index `base`. Writes
  // that are still in progress can no longer advance persisted().
  void reset(Index base, Term term);
  // Removes the oldest entries from memory until at most `bytes_max` are cached, but only entries
  // up to `limit` that are durable. A `bytes_max` of 0 also frees the emptied vectors.
  void evict(Index limit, size_t bytes_max);

  // ---- durability -------------------------------------------------------------------------------
  // Returns true if some entries have not yet been handed to the caller to be written to disk.
  [[nodiscard]] bool has_unwritten() const {
    return submitted_ < last_ || !repaired_entries_.empty();
  }
  // Fills `entries` with the next batch to write to disk: either one contiguous range of lost
  // entries that peers have resent, or all new entries. Pass `ready_number` to on_persisted()
  // afterwards.
  void take_unwritten(uint64_t ready_number, Entries& entries);
  // Like take_unwritten(), but copies nothing. REQUIRES: only the newest entry remains to be
  // written, and the caller already has a copy of it.
  void take_last_entry(uint64_t ready_number);
  void on_persisted(uint64_t ready_number);
  [[nodiscard]] Index persisted() const { return persisted_; }
  [[nodiscard]] Index submitted() const { return submitted_; }
  // Returns the last index through which the log is on disk without a hole, and so survives a
  // crash.
  [[nodiscard]] Index durable() const;

  // ---- holes ------------------------------------------------------------------------------------
  // True if the log has a hole: entries that became unreadable on disk. A hole counts as repaired
  // once the entries have been fetched from a peer and are durable again.
  [[nodiscard]] bool has_holes() const { return !holes_.empty() || !repairs_.empty(); }
  [[nodiscard]] const std::vector<LogHole>& holes() const { return holes_; }
  // Returns how far the log can be read, starting after `applied`, before it reaches an entry that
  // was lost on disk (a hole).
  [[nodiscard]] Index last_readable_after(Index applied) const;
  // True if the last entry of the log became unreadable on disk, and has not been repaired yet.
  [[nodiscard]] bool is_last_entry_lost() const;
  // Returns the index just before the first unrepaired hole, or last() if the log has no holes.
  [[nodiscard]] Index intact_through() const;
  void add_hole(LogHole hole);
  // Repairs one entry of a hole with `entry`, a copy from a peer. Returns false if no hole contains
  // an entry with that index and term.
  bool repair_entry(const Entry& entry);

  void check_invariants() const;

 private:
  struct PersistMark {
    uint64_t ready_number;
    Index last;
  };
  struct HoleRepair {
    Index index;
    // The number of the Ready that writes the repaired entry; zero if none yet.
    uint64_t ready_number;
  };

  [[nodiscard]] size_t cached_count() const { return entries_.size() - head_; }
  void record_term(Index index, Term term);
  void drop_front(size_t count);
  void cut_holes_after(Index last_kept);
  void cut_holes_through(Index base);
  void take_repaired(uint64_t ready_number, Entries& entries);
  void mark_submitted(uint64_t ready_number);

  Index base_;
  Index last_;
  Index submitted_;
  Index persisted_;
  size_t head_ = 0;  // first live element of entries_, which is used as a queue
  size_t cached_bytes_ = 0;
  // One PersistMark for each disk write in progress (see take_unwritten()). When write
  // `ready_number` completes, the log is durable through index `last`. There are usually few
  // points, so they are stored inline. That saves a cache miss per group when a node loops over
  // many groups.
  SmallVector<PersistMark, 2> persist_marks_;
  // The terms of all entries from base_ on, run-length encoded.
  SmallVector<TermRun, 2> term_runs_;
  std::vector<LogHole> holes_;
  std::vector<HoleRepair> repairs_;
  std::vector<Entry> repaired_entries_;  // repaired entries that wait to be written to disk; sorted
  SmallVector<Entry, 2> entries_;
};

}  // namespace quorate::raft
