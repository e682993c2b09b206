// SPDX-License-Identifier: Apache-2.0
#include "wal/group_log_index.h"

#include <algorithm>

#include "base/assert.h"
#include "base/shrink.h"

namespace quorate::wal {
namespace {

// `runs_` and `terms_` are both sorted lists of index ranges ("parts"), in which each range ends
// where the next begins. Returns the position of the range that contains `index`.
template <class Part>
size_t find_part(const std::vector<Part>& parts, Index index) {
  auto next = std::upper_bound(parts.begin(), parts.end(), index,
                               [](Index at, const Part& part) { return at < part.first; });
  ASSERT(next != parts.begin());
  return static_cast<size_t>(next - parts.begin()) - 1;
}

// Removes the index ranges that begin at or after `index`.
template <class Part>
void truncate_from(std::vector<Part>& parts, Index index) {
  while (!parts.empty() && parts.back().first >= index) {
    parts.pop_back();
  }
}

// Inserts `part` into the list as the range part.first..last. Existing ranges that it covers
// completely are removed, and those that it covers partly are shortened or split. `log_last` is the
// last index of the log. REQUIRES: `parts` already covers part.first..log_last, unless this is an
// append. For an append, `parts` must end right before part.first, and `log_last` must equal
// `last`.
template <class Part>
void assign(std::vector<Part>& parts, Index last, Index log_last, Part part) {
  const Index first = part.first;
  const auto begin = std::lower_bound(parts.begin(), parts.end(), first,
                                      [](const Part& p, Index at) { return p.first < at; });
  const auto end = std::upper_bound(begin, parts.end(), last,
                                    [](Index at, const Part& p) { return at < p.first; });
  const bool splits_part = last < log_last && (end == parts.end() || end->first > last.next());
  if (!splits_part) {
    if (begin == end) {
      parts.insert(begin, part);
    } else {
      *begin = part;  // if it replaces only one range, the later ones need not move
      parts.erase(begin + 1, end);
    }
    return;
  }
  ASSERT(end != parts.begin());
  Part rest = *(end - 1);
  rest.first = last.next();
  const auto at = parts.erase(begin, end);
  parts.insert(at, {part, rest});
}

// Trims the list of index ranges, so that it covers only log indexes after `index`. REQUIRES: the
// last range extends beyond `index`.
template <class Part>
void drop_through(std::vector<Part>& parts, Index index) {
  const auto keep = static_cast<ptrdiff_t>(find_part(parts, index.next()));
  parts.erase(parts.begin(), parts.begin() + keep);
  parts.front().first = std::max(parts.front().first, index.next());
  if (parts.capacity() > 64 && parts.capacity() > 4 * parts.size()) {
    shrink_to_fit(parts);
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
  bytes_ += run.bytes;
  grow(last, last_term());
}

void GroupLogIndex::put(Index first, Index last, EntryRun run) {
  first = std::max(first, compacted_.next());
  if (first > last) {
    return;
  }
  if (first > last_.next()) {
    runs_.push_back(EntryRun::with_unknown_term(last_.next()));
    grow(first.previous(), last_term());
  }
  if (last > last_) {
    if (first > last_) {
      runs_.push_back({first, 0, 0, 0});
    }
    grow(last, last_term());
  }
  run.first = first;
  replace_runs(last, run);
}

void GroupLogIndex::replace_runs(Index last, EntryRun run) {
  // A run is a range of entries that are stored together, and only its total size is known. The new
  // run may cover only part of an old run, whose size (`bytes`) must still be counted exactly once.
  // If a remainder of the old run precedes the new run, that remainder keeps the whole size. If
  // not, the remainder after the new run gets it.
  const size_t last_overlapped = find_run(last);
  const EntryRun cut = runs_[last_overlapped];
  for (size_t i = last_overlapped; runs_[i].first >= run.first; --i) {
    bytes_ -= runs_[i].bytes;
    if (i == 0) {
      break;
    }
  }
  const bool rest = last < end_of(last_overlapped);
  assign(runs_, last, last_, run);
  bytes_ += run.bytes;
  if (rest) {
    EntryRun& tail_run = runs_[find_run(last.next())];
    tail_run.bytes = cut.first >= run.first ? cut.bytes : 0;
    bytes_ += tail_run.bytes;
  }
}

void GroupLogIndex::grow(Index last, Term term) {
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
  const size_t at = find_part(terms_, first);
  const bool is_already_set =
      terms_[at].term == term && (at + 1 == terms_.size() || terms_[at + 1].first > last);
  if (!is_already_set) {
    assign(terms_, last, last_, TermRun{first, term});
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
    last_ = index;
    bytes_ = 0;
    std::vector<EntryRun>().swap(runs_);
    std::vector<TermRun>().swap(terms_);
    return;
  }
  for (size_t i = 0; end_of(i) <= index; ++i) {
    bytes_ -= runs_[i].bytes;
  }
  drop_through(runs_, index);
  drop_through(terms_, index);
}

void GroupLogIndex::truncate(Index index) {
  while (!runs_.empty() && runs_.back().first >= index) {
    bytes_ -= runs_.back().bytes;
    runs_.pop_back();
  }
  truncate_from(terms_, index);
  last_ = std::min(last_, index.previous());
}

Term GroupLogIndex::term_at(Index index) const {
  if (index == compacted_ || terms_.empty()) {
    return compacted_term_;
  }
  if (terms_.back().first <= index) {
    return terms_.back().term;
  }
  return terms_[find_part(terms_, index)].term;
}

size_t GroupLogIndex::find_run(Index index) const {
  ASSERT(index > compacted_ && index <= last_);
  return find_part(runs_, index);
}

Index GroupLogIndex::end_of(size_t run) const {
  if (run + 1 < runs_.size()) {
    return runs_[run + 1].first.previous();
  }
  return last_;
}

std::vector<LogHole> GroupLogIndex::holes() const {
  std::vector<LogHole> holes;
  for (size_t i = 0; i < runs_.size(); ++i) {
    if (!runs_[i].is_hole()) {
      continue;
    }
    if (!holes.empty() && holes.back().last.next() == runs_[i].first) {
      holes.back().last = end_of(i);
    } else {
      holes.push_back({runs_[i].first, end_of(i)});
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
    ASSERT(runs_.front().first == compacted_.next() && terms_.front().first == compacted_.next());
    ASSERT(runs_.back().first <= last_ && terms_.back().first <= last_);
  }
  for (size_t i = 1; i < runs_.size(); ++i) {
    ASSERT(runs_[i - 1].first < runs_[i].first);
  }
  for (size_t i = 1; i < terms_.size(); ++i) {
    ASSERT(terms_[i - 1].first < terms_[i].first);
  }
}

}  // namespace quorate::wal
