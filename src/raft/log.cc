// SPDX-License-Identifier: Apache-2.0
#include "raft/log.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::raft {
namespace {

// Estimated size of an entry without its payload.
constexpr size_t kEntryOverheadBytes = 64;
// persist_marks_ records how far the log will be durable after each unfinished disk write. At this
// number of records, a new write is merged into the last one. The entries of both writes then count
// as durable only when the new write completes.
constexpr size_t kPersistMarksMax = 1024;

bool overlaps(const LogHole& hole, Index first, Index last) {
  return hole.first <= last && hole.last >= first;
}

}  // namespace

size_t entry_size(const Entry& entry) { return entry.payload.size() + kEntryOverheadBytes; }

RestoredState reconcile_restored_state(RestoredState restored) {
  const Index base = restored.snapshot.index;
  restored.last = std::max(restored.last, base);
  std::vector<TermRun>& runs = restored.terms;
  std::erase_if(runs, [&](const TermRun& run) { return run.first > restored.last; });
  // A run is a range of entries with the same term. Drop the runs that end within the snapshot.
  while (runs.size() > 1 && runs[1].first <= base.next()) {
    runs.erase(runs.begin());
  }
  if (restored.last > base && (runs.empty() || runs.front().first > base.next())) {
    restored.last = base;  // entries are missing right after the snapshot, so drop the log
    restored.tail_suspect = true;
  } else if (restored.last > base && runs.front().term < restored.snapshot.term) {
    restored.last = base;  // the entries are left over from a log that the snapshot replaced
  }
  if (restored.last == base) {
    runs.clear();
    restored.configs.clear();
    restored.holes.clear();
  }
  // A saved commit index beyond the last entry proves that the end of the log was lost.
  restored.tail_suspect |= restored.hard_state.commit > restored.last;
  restored.hard_state.commit = std::clamp(restored.hard_state.commit, base, restored.last);
  return restored;
}

Log::Log(const RestoredState& restored)
    : base_(restored.snapshot.index), last_(restored.last), submitted_(last_), persisted_(last_) {
  term_runs_.push_back({base_, restored.snapshot.term});
  for (const TermRun& run : restored.terms) {
    record_term(std::max(run.first, base_.next()), run.term);
  }
  for (const LogHole& hole : restored.holes) {
    add_hole(hole);
  }
}

// Records the term of the entry at `index`. Terms must be known even for entries that are no longer
// in memory. They change rarely, so they are run-length encoded.
void Log::record_term(Index index, Term term) {
  while (term_runs_.size() > 1 && term_runs_.back().first >= index) {
    term_runs_.pop_back();
  }
  ASSERT(term >= term_runs_.back().term, "terms must not decrease along the log");
  if (term != term_runs_.back().term) {
    term_runs_.push_back({index, term});
  }
}

Term Log::term_at(Index index) const {
  if (index < base_ || index > last_) {
    return Term();
  }
  size_t i = term_runs_.size() - 1;
  while (term_runs_[i].first > index) {
    --i;
  }
  return term_runs_[i].term;
}

// Returns the last index, up to `upto`, whose term is at most `term`. A leader and a follower use
// this to find where their logs agree, skipping whole terms instead of trying each index.
Index Log::last_with_term_at_most(Index upto, Term term) const {
  Index end = std::min(upto, last_);
  for (size_t i = term_runs_.size(); i-- > 0;) {
    if (term_runs_[i].first > end) {
      continue;
    }
    if (term_runs_[i].term <= term) {
      return end;
    }
    if (term_runs_[i].first == base_) {
      break;
    }
    end = term_runs_[i].first.previous();
  }
  return Index();
}

Index Log::first_cached() const { return last_ - cached_count() + 1; }

const Entry* Log::find(Index index) const {
  if (index > last_ || index < first_cached()) {
    return nullptr;
  }
  return &entries_[head_ + (index - first_cached())];
}

Entries Log::copy_entries(Index first, size_t bytes_max) const {
  ASSERT(first >= first_cached() && first <= last_);
  const size_t skipped = first - first_cached();
  const auto begin = entries_.begin() + static_cast<std::ptrdiff_t>(head_ + skipped);
  auto end = begin;
  size_t bytes = 0;
  size_t count = 0;
  // The first entry is copied whatever its size. Otherwise a large one could never be sent.
  do {
    bytes += entry_size(*end);
    ++end;
    ++count;
  } while (end != entries_.end() && count < limits::kAppendEntriesMax &&
           bytes + entry_size(*end) <= bytes_max);
  return Entries(begin, end);
}

void Log::append(Entry entry) {
  ASSERT(entry.index == last_.next(), "log indexes must be contiguous");
  record_term(entry.index, entry.term);
  last_ = entry.index;
  cached_bytes_ += entry_size(entry);
  entries_.push_back(std::move(entry));
}

void Log::truncate(Index last_kept) {
  ASSERT(last_kept >= base_);
  if (last_kept >= last_) {
    return;
  }
  while (cached_count() > 0 && entries_.back().index > last_kept) {
    cached_bytes_ -= entry_size(entries_.back());
    entries_.pop_back();
  }
  while (term_runs_.size() > 1 && term_runs_.back().first > last_kept) {
    term_runs_.pop_back();
  }
  last_ = last_kept;
  // Disk writes that are still in progress may contain truncated entries. When they complete, they
  // must mark the log as durable only through `last_kept`, because the later indexes may hold
  // different entries by then.
  submitted_ = std::min(submitted_, last_kept);
  persisted_ = std::min(persisted_, last_kept);
  for (PersistMark& mark : persist_marks_) {
    mark.last = std::min(mark.last, last_kept);
  }
  cut_holes_after(last_kept);
}

void Log::compact(Index base) {
  ASSERT(base <= last_);
  if (base <= base_) {
    return;
  }
  const Term term = term_at(base);
  while (term_runs_.size() > 1 && term_runs_[1].first <= base) {
    term_runs_.drop_front(1);
  }
  term_runs_.front() = {base, term};
  if (base >= first_cached()) {
    drop_front(base - first_cached() + 1);
  }
  base_ = base;
  submitted_ = std::max(submitted_, base);
  persisted_ = std::max(persisted_, base);
  cut_holes_through(base);
}

void Log::reset(Index base, Term term) {
  entries_.clear();
  head_ = 0;
  cached_bytes_ = 0;
  base_ = last_ = submitted_ = persisted_ = base;
  term_runs_.clear();
  term_runs_.push_back({base, term});
  for (PersistMark& mark : persist_marks_) {
    mark.last = base;
  }
  holes_.clear();
  repairs_.clear();
  repaired_entries_.clear();
}

void Log::drop_front(size_t count) {
  ASSERT(count <= cached_count());
  for (size_t i = 0; i < count; ++i) {
    cached_bytes_ -= entry_size(entries_[head_ + i]);
    // This frees the payload now. The slot itself may stay for a while.
    entries_[head_ + i] = Entry();
  }
  head_ += count;
  // The unused slots at the front are removed only when they make up half of the vector, which
  // keeps the amortized cost constant.
  if (head_ * 2 >= entries_.size()) {
    entries_.drop_front(head_);
    head_ = 0;
  }
}

void Log::evict(Index limit, size_t bytes_max) {
  // An entry may leave memory only when it can be read back from the disk.
  const Index upto = std::min({limit, persisted_, submitted_});
  size_t count = 0;
  size_t bytes = cached_bytes_;
  while (count < cached_count() && bytes > bytes_max && entries_[head_ + count].index <= upto) {
    bytes -= entry_size(entries_[head_ + count]);
    ++count;
  }
  if (count > 0) {
    drop_front(count);
  }
  if (bytes_max == 0 && entries_.empty()) {
    entries_.shrink_to_fit();
    persist_marks_.shrink_to_fit();
  }
}

void Log::take_unwritten(uint64_t ready_number, Entries& entries) {
  entries.clear();
  // Repaired entries (repaired_entries_), which were lost on disk and resent by a peer, are written
  // first. New entries wait for the next Ready, because the entries of one Ready must be
  // contiguous.
  if (!repaired_entries_.empty()) {
    return take_repaired(ready_number, entries);
  }
  if (submitted_ < last_) {
    ASSERT(submitted_.next() >= first_cached(), "unpersisted entries must stay in memory");
    const size_t skipped = submitted_.next() - first_cached();
    entries.assign(entries_.begin() + static_cast<std::ptrdiff_t>(head_ + skipped), entries_.end());
    mark_submitted(ready_number);
  }
}

void Log::take_last_entry(uint64_t ready_number) {
  ASSERT(submitted_.next() == last_ && repaired_entries_.empty());
  mark_submitted(ready_number);
}

void Log::mark_submitted(uint64_t ready_number) {
  submitted_ = last_;
  if (persist_marks_.size() >= kPersistMarksMax) {
    persist_marks_.back() = {ready_number, submitted_};
  } else {
    persist_marks_.push_back({ready_number, submitted_});
  }
}

// Puts repaired entries (lost on disk, then resent by a peer) into `entries`, to be written again.
// Only the first contiguous range is taken; other ranges wait for the next Ready.
void Log::take_repaired(uint64_t ready_number, Entries& entries) {
  size_t count = 1;
  while (count < repaired_entries_.size() &&
         repaired_entries_[count].index == repaired_entries_[count - 1].index.next()) {
    ++count;
  }
  const auto end = repaired_entries_.begin() + static_cast<std::ptrdiff_t>(count);
  entries.assign(repaired_entries_.begin(), end);
  repaired_entries_.erase(repaired_entries_.begin(), end);
  for (HoleRepair& repair : repairs_) {
    if (repair.index >= entries.front().index && repair.index <= entries.back().index) {
      repair.ready_number = ready_number;
    }
  }
}

void Log::on_persisted(uint64_t ready_number) {
  size_t done = 0;
  while (done < persist_marks_.size() && persist_marks_[done].ready_number <= ready_number) {
    persisted_ = std::max(persisted_, std::min(persist_marks_[done].last, submitted_));
    ++done;
  }
  persist_marks_.drop_front(done);
  std::erase_if(repairs_, [&](const HoleRepair& repair) {
    return repair.ready_number != 0 && repair.ready_number <= ready_number;
  });
}

Index Log::durable() const { return std::min(persisted_, intact_through()); }

// Returns how far the log can be read after `applied` without reaching a lost entry. A repaired
// entry (lost on disk, then resent by a peer) counts as readable once take_unwritten() has passed
// it on to be written. In contrast, intact_through() counts the entry only when it is durable.
Index Log::last_readable_after(Index applied) const {
  Index end = last_;
  for (const LogHole& hole : holes_) {
    if (hole.last > applied) {
      end = std::min(end, std::max(applied, hole.first.previous()));
    }
  }
  for (const Entry& entry : repaired_entries_) {
    if (entry.index > applied) {
      end = std::min(end, entry.index.previous());
    }
  }
  return end;
}

Index Log::intact_through() const {
  Index end = last_;
  for (const LogHole& hole : holes_) {
    end = std::min(end, hole.first.previous());
  }
  for (const HoleRepair& repair : repairs_) {
    end = std::min(end, repair.index.previous());
  }
  return end;
}

bool Log::is_last_entry_lost() const {
  return (!holes_.empty() && holes_.back().last == last_) ||
         std::ranges::any_of(repairs_,
                             [&](const HoleRepair& repair) { return repair.index == last_; });
}

void Log::add_hole(LogHole hole) {
  // Only entries that exist solely on disk can be lost: those through base_ are covered by the
  // snapshot, and those after persisted_ are still in memory.
  hole.first = std::max(hole.first, base_.next());
  hole.last = std::min(hole.last, persisted_);
  if (hole.first > hole.last) {
    return;
  }
  // Keep the holes (ranges of lost entries) disjoint: merge with all that overlap or are adjacent.
  std::erase_if(holes_, [&](const LogHole& other) {
    if (!overlaps(other, hole.first.previous(), hole.last.next())) {
      return false;
    }
    hole.first = std::min(hole.first, other.first);
    hole.last = std::max(hole.last, other.last);
    return true;
  });
  const auto at =
      std::ranges::find_if(holes_, [&](const LogHole& other) { return other.first > hole.last; });
  holes_.insert(at, hole);
}

bool Log::repair_entry(const Entry& entry) {
  const auto at = std::ranges::find_if(
      holes_, [&](const LogHole& hole) { return overlaps(hole, entry.index, entry.index); });
  // Entries with the same index and term are the same entry (Log Matching, section 5.3 of the Raft
  // paper).
  if (at == holes_.end() || term_at(entry.index) != entry.term) {
    return false;
  }
  // Remove the entry from its range of lost entries (hole), which may split the range in two.
  const LogHole hole = *at;
  const auto next = holes_.erase(at);
  if (hole.last > entry.index) {
    holes_.insert(next, LogHole{entry.index.next(), hole.last});
  }
  if (hole.first < entry.index) {
    const auto next_hole = std::ranges::find_if(
        holes_, [&](const LogHole& other) { return other.first > hole.first; });
    holes_.insert(next_hole, LogHole{hole.first, entry.index.previous()});
  }
  const auto position =
      std::upper_bound(repaired_entries_.begin(), repaired_entries_.end(), entry,
                       [](const Entry& a, const Entry& b) { return a.index < b.index; });
  repaired_entries_.insert(position, entry);
  repairs_.push_back({entry.index, 0});
  return true;
}

void Log::cut_holes_after(Index last_kept) {
  std::erase_if(holes_, [&](const LogHole& hole) { return hole.first > last_kept; });
  for (LogHole& hole : holes_) {
    hole.last = std::min(hole.last, last_kept);
  }
  std::erase_if(repairs_, [&](const HoleRepair& repair) { return repair.index > last_kept; });
  std::erase_if(repaired_entries_, [&](const Entry& entry) { return entry.index > last_kept; });
}

void Log::cut_holes_through(Index base) {
  std::erase_if(holes_, [&](const LogHole& hole) { return hole.last <= base; });
  for (LogHole& hole : holes_) {
    hole.first = std::max(hole.first, base.next());
  }
  std::erase_if(repairs_, [&](const HoleRepair& repair) { return repair.index <= base; });
  std::erase_if(repaired_entries_, [&](const Entry& entry) { return entry.index <= base; });
}

void Log::check_invariants() const {
  ASSERT(base_ <= persisted_ && persisted_ <= submitted_ && submitted_ <= last_);
  ASSERT(term_runs_.front().first == base_ && term_runs_.back().first <= last_);
  for (size_t i = 1; i < term_runs_.size(); ++i) {
    ASSERT(term_runs_[i - 1].first < term_runs_[i].first &&
           term_runs_[i - 1].term < term_runs_[i].term);
  }
  ASSERT(submitted_.next() >= first_cached() || submitted_ == last_,
         "unpersisted entries must stay in memory");
  size_t bytes = 0;
  for (size_t i = head_; i < entries_.size(); ++i) {
    ASSERT(entries_[i].index == first_cached() + (i - head_), "cached entries must be contiguous");
    ASSERT(entries_[i].term == term_at(entries_[i].index));
    bytes += entry_size(entries_[i]);
  }
  ASSERT(bytes == cached_bytes_);
  for (size_t i = 0; i < holes_.size(); ++i) {
    ASSERT(holes_[i].first <= holes_[i].last && holes_[i].last <= last_ && holes_[i].first > base_);
    ASSERT(i == 0 || holes_[i - 1].last < holes_[i].first,
           "the ranges of lost entries must be sorted and must not overlap");
  }
}

}  // namespace quorate::raft
