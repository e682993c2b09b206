// SPDX-License-Identifier: Apache-2.0
// RunList: the sorted list of the places where the entries of one group are stored.
//
// A group that gets one small write at a time has a run for each write, and there may be a million.
// Relocation replaces some of them in each flush, and asks which batch is the oldest. So the list
// is divided into chunks, each with a summary. An operation costs time in proportion to the size of
// a chunk and to the number of chunks, but not to the number of runs.
//
// Invariants (check_invariants() verifies them):
//   1. the runs are sorted by their first index, within a chunk and from one chunk to the next.
//   2. no chunk has more than `chunk_runs_max` runs, and only that of an empty list has none.
//   3. the summary of each chunk is exact.
#pragma once

#include <cstddef>
#include <cstdint>
#include <limits>
#include <vector>

#include "base/ids.h"

namespace quorate::wal {

// Consecutive entries that are stored in one item of a batch. A run ends where the next one begins.
struct EntryRun {
  static EntryRun with_unknown_term(Index first) { return {first, 0, 1, 0}; }

  Index first;
  uint64_t batch = 0;  // the number of the batch with these entries; 0 if they are lost (a hole)
  uint32_t item_offset = 0;  // the item's offset in the directory of the batch
  uint32_t bytes = 0;        // disk space of its entries, including their headers
  [[nodiscard]] bool is_hole() const { return batch == 0; }
  [[nodiscard]] bool is_term_unknown() const { return is_hole() && item_offset != 0; }
};

class RunList {
 public:
  static constexpr uint64_t kNoBatch = std::numeric_limits<uint64_t>::max();
  // With a million runs, a pass over one chunk takes about as long as a pass over all chunks.
  static constexpr uint32_t kChunkRunsMax = 1'024;

  struct FoundRun {
    EntryRun run;
    Index next_first_index;  // the first index of the following run; none if this is the last run
  };

  explicit RunList(uint32_t chunk_runs_max = kChunkRunsMax) : chunk_runs_max_(chunk_runs_max) {}

  // REQUIRES: `run` begins after all others.
  void push_back(const EntryRun& run);
  // REQUIRES: no run begins at the same index.
  void insert(const EntryRun& run);
  // Removes the runs that begin at an index from `first` through `last`.
  void erase(Index first, Index last);

  [[nodiscard]] bool empty() const { return size_ == 0; }
  [[nodiscard]] uint64_t size() const { return size_; }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }
  // Returns the bytes of the runs that begin after `index`.
  [[nodiscard]] uint64_t bytes_after(Index index) const;
  // REQUIRES: the list is not empty.
  [[nodiscard]] const EntryRun& back() const { return newest_chunk_.runs.back(); }
  // Returns the last run that begins at or before `index`. REQUIRES: there is one.
  [[nodiscard]] FoundRun find(Index index) const;
  // Returns the lowest batch number of any run that is not a hole, or kNoBatch.
  [[nodiscard]] uint64_t oldest_batch() const;
  // Returns where the first run begins that is stored in a batch with a lower number than `batch`,
  // or none.
  [[nodiscard]] Index first_index_before_batch(uint64_t batch) const;
  [[nodiscard]] std::vector<EntryRun> holes() const;
  void check_invariants() const;

 private:
  struct Summary {
    uint64_t bytes = 0;
    uint64_t oldest_batch = kNoBatch;
    bool has_holes = false;

    void add(const EntryRun& run);
    bool operator==(const Summary&) const = default;
  };
  struct RunChunk {
    std::vector<EntryRun> runs;
    Summary summary;

    [[nodiscard]] Summary summarize() const;
  };

  [[nodiscard]] size_t chunk_count() const { return older_chunks_.size() + 1; }
  [[nodiscard]] RunChunk& chunk(size_t at) {
    return at < older_chunks_.size() ? older_chunks_[at] : newest_chunk_;
  }
  [[nodiscard]] const RunChunk& chunk(size_t at) const {
    return at < older_chunks_.size() ? older_chunks_[at] : newest_chunk_;
  }
  // Returns the position of the last chunk that begins at or before `index`, or 0 if there is none.
  [[nodiscard]] size_t chunk_of(Index index) const;
  void split_chunk(size_t at);

  // The last chunk is stored inline, which saves each append a cache miss.
  RunChunk newest_chunk_;
  std::vector<RunChunk> older_chunks_;
  uint64_t size_ = 0;
  uint64_t bytes_ = 0;
  uint32_t chunk_runs_max_;
};

}  // namespace quorate::wal
