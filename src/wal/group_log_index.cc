// SPDX-License-Identifier: Apache-2.0
#include "wal/group_log_index.h"

#include <algorithm>

#include "base/assert.h"
#include "base/shrink.h"

namespace quorate::wal {
namespace {

// `terms` is a sorted list of index ranges, in which each range ends where the next begins. Returns
// the position of the range that contains `index`.
size_t find_term_run(const std::vector<TermRun>& terms, Index index) {
  const auto next = std::ranges::upper_bound(terms, index, {}, &TermRun::first);
  ASSERT(next != terms.begin());
  return static_cast<size_t>(next - terms.begin()) - 1;
}

// Inserts `term_run` into the list as the range part.first..last. Existing ranges that it covers
// completely are removed, and those that it covers partly are shortened or split. `log_last` is the
// last index of the log. REQUIRES: `terms` already covers part.first..log_last.
void assign_term_run(std::vector<TermRun>& terms, Index last, Index log_last, TermRun term_run) {
  const TermRun rest{last.next(), terms[find_term_run(terms, last.next())].term};
  const auto begin = std::ranges::lower_bound(terms, term_run.first, {}, &TermRun::first);
  const auto end = std::ranges::upper_bound(terms, rest.first, {}, &TermRun::first);
  const auto at = terms.insert(terms.erase(begin, end), term_run);
  if (last < log_last) {
    terms.insert(at + 1, rest);
  }
}

// Trims the list of index ranges, so that it covers only log indexes after `index`. REQUIRES: the
// last range extends beyond `index`.
void drop_through(std::vector<TermRun>& terms, Index index) {
  const auto first_kept = static_cast<ptrdiff_t>(find_term_run(terms, index.next()));
  terms.erase(terms.begin(), terms.begin() + first_kept);
  terms.front().first = index.next();
  if (terms.capacity() > 64 && terms.capacity() > 4 * terms.size()) {
    shrink_to_fit(terms);
  }
}

}  // namespace

void GroupLogIndex::append(Index first, Index last, EntryRun run) {
  ASSERT(first > compacted_ && first <= last_.next() && first <= last);
  if (first <= last_) {
    truncate(first);
  }
  run.first = first;
  runs_.push_back(run);
  extend_to(last, last_term());
}

void GroupLogIndex::put(Index first, Index last, EntryRun run) {
  first = std::max(first, compacted_.next());
  if (first > last) {
    return;
  }
  if (first > last_.next()) {
    runs_.push_back(EntryRun::with_unknown_term(last_.next()));
    extend_to(first.previous(), last_term());
  }
  if (last > last_) {
    if (first > last_) {
      runs_.push_back({first, 0, 0, 0});
    }
    extend_to(last, last_term());
  }
  run.first = first;
  replace_runs(last, run);
}

void GroupLogIndex::replace_runs(Index last, EntryRun run) {
  // A run is a range of entries that are stored together, and only its total size is known. The new
  // run may cover only part of an old run, whose size (`bytes`) must still be counted exactly once.
  // If a remainder of the old run precedes the new run, that remainder keeps the whole size. If
  // not, the remainder after the new run gets it.
  const BoundedRun last_overlapped_run = run_at(last);
  runs_.erase(run.first, last);
  runs_.insert(run);
  if (last < last_overlapped_run.last) {
    runs_.insert({last.next(), last_overlapped_run.batch, last_overlapped_run.item_offset,
                  last_overlapped_run.first >= run.first ? last_overlapped_run.bytes : 0});
  }
}

void GroupLogIndex::extend_to(Index last, Term term) {
  if (terms_.empty()) {
    terms_.push_back({last_.next(), term});
  }
  last_ = last;
}

void GroupLogIndex::set_term(Index first, Index last, Term term) {
  first = std::max(first, compacted_.next());
  if (first > last || terms_.empty()) {
    return;
  }
  ASSERT(last <= last_);
  if (terms_.back().first <= first && terms_.back().term == term) {
    return;  // the common case: more entries of the newest term
  }
  const size_t at = find_term_run(terms_, first);
  const bool is_already_set =
      terms_[at].term == term && (at + 1 == terms_.size() || terms_[at + 1].first > last);
  if (!is_already_set) {
    assign_term_run(terms_, last, last_, TermRun{first, term});
    const auto end = std::unique(terms_.begin(), terms_.end(),
                                 [](const auto& a, const auto& b) { return a.term == b.term; });
    terms_.erase(end, terms_.end());
  }
}

void GroupLogIndex::set_last(Index last, Term term) {
  if (last <= compacted_) {
    truncate(compacted_.next());
    return;
  }
  const Index last_known = std::min(last.previous(), last_);
  if (last < last_) {
    truncate(last.next());
  }
  if (last > last_ || runs_.back().is_term_unknown()) {
    put(last, last, EntryRun{});
  }
  set_term(last_known.next(), last, term);
}

void GroupLogIndex::compact(Index index, Term term) {
  if (index <= compacted_) {
    return;
  }
  compacted_ = index;
  compacted_term_ = term;
  if (index >= last_) {
    runs_.erase(Index(), last_);
    last_ = index;
    std::vector<TermRun>().swap(terms_);
    return;
  }
  EntryRun oldest = runs_.find(index.next()).run;
  oldest.first = index.next();
  runs_.erase(Index(), oldest.first);
  runs_.insert(oldest);
  drop_through(terms_, index);
}

void GroupLogIndex::truncate(Index index) {
  if (index > last_) {
    return;
  }
  runs_.erase(index, last_);
  while (!terms_.empty() && terms_.back().first >= index) {
    terms_.pop_back();
  }
  last_ = index.previous();
}

Term GroupLogIndex::term_at(Index index) const {
  if (index == compacted_ || terms_.empty()) {
    return compacted_term_;
  }
  if (terms_.back().first <= index) {
    return terms_.back().term;
  }
  return terms_[find_term_run(terms_, index)].term;
}

BoundedRun GroupLogIndex::run_at(Index index) const {
  ASSERT(index > compacted_ && index <= last_);
  const RunList::FoundRun found = runs_.find(index);
  return {found.run, found.next_first_index.none() ? last_ : found.next_first_index.previous()};
}

std::vector<LogHole> GroupLogIndex::holes() const {
  std::vector<LogHole> holes;
  for (const EntryRun& run : runs_.holes()) {
    const Index last = run_at(run.first).last;
    if (!holes.empty() && holes.back().last.next() == run.first) {
      holes.back().last = last;
    } else {
      holes.push_back({run.first, last});
    }
  }
  return holes;
}

std::vector<TermRun> GroupLogIndex::terms() const {
  std::vector<TermRun> terms = {{compacted_, compacted_term_}};
  for (const TermRun& run : terms_) {
    if (run.term != terms.back().term) {
      terms.push_back(run);
    }
  }
  return terms;
}

void GroupLogIndex::check_invariants() const {
  ASSERT(compacted_ <= last_);
  ASSERT(runs_.empty() == (compacted_ == last_));
  ASSERT(terms_.empty() == runs_.empty());
  if (!runs_.empty()) {
    ASSERT(run_at(compacted_.next()).first == compacted_.next() &&
           terms_.front().first == compacted_.next());
    ASSERT(runs_.back().first <= last_ && terms_.back().first <= last_);
  }
  runs_.check_invariants();
  for (size_t i = 1; i < terms_.size(); ++i) {
    ASSERT(terms_[i - 1].first < terms_[i].first);
  }
}

}  // namespace quorate::wal
