// SPDX-License-Identifier: Apache-2.0
#include "wal/run_list.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "base/shrink.h"

namespace quorate::wal {
namespace {

template <class Element>
void trim_capacity(std::vector<Element>& elements) {
  if (elements.capacity() > 4 * elements.size()) {
    shrink_to_fit(elements);
  }
}

}  // namespace

void RunList::Summary::add(const EntryRun& run) {
  bytes += run.bytes;
  if (run.is_hole()) {
    has_holes = true;
  } else {
    oldest_batch = std::min(oldest_batch, run.batch);
  }
}

RunList::Summary RunList::RunChunk::summarize() const {
  Summary exact;
  for (const EntryRun& run : runs) {
    exact.add(run);
  }
  return exact;
}

void RunList::push_back(const EntryRun& run) {
  if (newest_chunk_.runs.size() >= chunk_runs_max_) {
    older_chunks_.push_back(std::exchange(newest_chunk_, {}));
  }
  newest_chunk_.runs.push_back(run);
  newest_chunk_.summary.add(run);
  ++size_;
  bytes_ += run.bytes;
}

void RunList::insert(const EntryRun& run) {
  if (const size_t at = chunk_of(run.first); chunk(at).runs.size() >= chunk_runs_max_) {
    split_chunk(at);
  }
  RunChunk& target = chunk(chunk_of(run.first));
  target.runs.insert(std::ranges::upper_bound(target.runs, run.first, {}, &EntryRun::first), run);
  target.summary.add(run);
  ++size_;
  bytes_ += run.bytes;
}

void RunList::erase(Index first, Index last) {
  ASSERT(first <= last);
  for (size_t at = chunk_of(first), end = chunk_of(last) + 1; at < end; ++at) {
    RunChunk& current = chunk(at);
    size_ -= current.runs.size();
    bytes_ -= current.summary.bytes;
    current.runs.erase(std::ranges::lower_bound(current.runs, first, {}, &EntryRun::first),
                       std::ranges::upper_bound(current.runs, last, {}, &EntryRun::first));
    trim_capacity(current.runs);
    current.summary = current.summarize();
    size_ += current.runs.size();
    bytes_ += current.summary.bytes;
  }
  std::erase_if(older_chunks_, [](const RunChunk& current) { return current.runs.empty(); });
  if (newest_chunk_.runs.empty() && !older_chunks_.empty()) {
    newest_chunk_ = std::move(older_chunks_.back());
    older_chunks_.pop_back();
  }
  trim_capacity(older_chunks_);
}

void RunList::split_chunk(size_t at) {
  RunChunk& upper = chunk(at);
  const auto middle = upper.runs.begin() + std::ssize(upper.runs) / 2;
  RunChunk lower{{upper.runs.begin(), middle}, {}};
  upper.runs.erase(upper.runs.begin(), middle);
  lower.summary = lower.summarize();
  upper.summary = upper.summarize();
  older_chunks_.insert(older_chunks_.begin() + static_cast<ptrdiff_t>(at), std::move(lower));
}

size_t RunList::chunk_of(Index index) const {
  if (older_chunks_.empty() || newest_chunk_.runs.front().first <= index) {
    return older_chunks_.size();
  }
  const auto next = std::ranges::upper_bound(
      older_chunks_, index, {}, [](const RunChunk& current) { return current.runs.front().first; });
  return std::max<size_t>(static_cast<size_t>(next - older_chunks_.begin()), 1) - 1;
}

RunList::FoundRun RunList::find(Index index) const {
  const size_t at = chunk_of(index);
  const std::vector<EntryRun>& runs = chunk(at).runs;
  const auto next = std::ranges::upper_bound(runs, index, {}, &EntryRun::first);
  ASSERT(next != runs.begin());
  FoundRun found{*(next - 1), Index()};
  if (next != runs.end()) {
    found.next_first_index = next->first;
  } else if (at + 1 < chunk_count()) {
    found.next_first_index = chunk(at + 1).runs.front().first;
  }
  return found;
}

uint64_t RunList::bytes_after(Index index) const {
  const size_t first = chunk_of(index);
  uint64_t bytes = 0;
  for (const EntryRun& run : chunk(first).runs) {
    if (run.first > index) {
      bytes += run.bytes;
    }
  }
  for (size_t at = first + 1; at < chunk_count(); ++at) {
    bytes += chunk(at).summary.bytes;
  }
  return bytes;
}

uint64_t RunList::oldest_batch() const {
  uint64_t oldest = newest_chunk_.summary.oldest_batch;
  for (const RunChunk& current : older_chunks_) {
    oldest = std::min(oldest, current.summary.oldest_batch);
  }
  return oldest;
}

Index RunList::first_index_before_batch(uint64_t batch) const {
  const auto is_before = [batch](const EntryRun& run) {
    return !run.is_hole() && run.batch < batch;
  };
  for (size_t at = 0; at < chunk_count(); ++at) {
    if (chunk(at).summary.oldest_batch < batch) {
      return std::ranges::find_if(chunk(at).runs, is_before)->first;
    }
  }
  return Index();
}

std::vector<EntryRun> RunList::holes() const {
  std::vector<EntryRun> found;
  for (size_t at = 0; at < chunk_count(); ++at) {
    if (chunk(at).summary.has_holes) {
      std::ranges::copy_if(chunk(at).runs, std::back_inserter(found), &EntryRun::is_hole);
    }
  }
  return found;
}

void RunList::check_invariants() const {
  uint64_t size = 0;
  uint64_t bytes = 0;
  Index previous;
  for (size_t at = 0; at < chunk_count(); ++at) {
    const RunChunk& current = chunk(at);
    ASSERT(current.runs.size() <= chunk_runs_max_ &&
           (!current.runs.empty() || older_chunks_.empty()));
    ASSERT(current.summary == current.summarize());
    for (const EntryRun& run : current.runs) {
      ASSERT(std::exchange(previous, run.first) < run.first);
    }
    size += current.runs.size();
    bytes += current.summary.bytes;
  }
  ASSERT(size == size_ && bytes == bytes_);
}

}  // namespace quorate::wal
