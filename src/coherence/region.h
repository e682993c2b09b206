// SPDX-License-Identifier: Apache-2.0
// Region: limits the memory that a node uses to cache one keyspace, and decides which cache entries
// (lines) to evict first.
//
//   LRU       evicts the line that nobody has read for the longest time
//   S3-FIFO   most lines are read only once. New lines enter a small queue, a tenth of the
//             capacity; those that are read again there move to the main queue. The ids of lines
//             recently evicted from the small queue are remembered (the ghost queue), and such
//             lines go straight to the main queue when they return. A cache hit does not
//             reorder the queues.
//
//             new --> [ small queue ] --read again--> [ main queue ] --not read--> out
//                           |                            ^      |
//                           +---> out, remembered -------+      +--read--> reinserted
//
// S3-FIFO: Yang and others, "FIFO queues are all you need for cache eviction", SOSP 2023.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/time.h"
#include "coherence/messages.h"
#include "coherence/stats.h"

namespace quorate::coherence {

// Identifies the lease ("scope") under which a cache entry was cached. `index` is the lease's index
// in CacheHolder::scopes_, and `sequence` is the lease's generation at the time of caching. The
// entry becomes invalid when the generation changes.
struct LeaseScopeRef {
  uint32_t index = 0;
  uint64_t generation = 0;
};

class Region;

struct CacheLine {
  LineId id;
  Region* region = nullptr;
  LeaseScopeRef scope = {};
  Instant expires_at = Instant::never();  // when the cached data expires
  std::string query = {};                 // the full query, compared on a hit in case `id` collides
  std::string answer = {};
  uint64_t sequence = 0;  // the home's number of the fill, or of the newest invalidation since
  bool is_stale = false;  // the line has no answer until it is refreshed
  bool is_refreshable = false;
  uint8_t writes_since_read = 0;  // invalidations since the last read

  // Used only by the region's eviction policy.
  CacheLine* newer = nullptr;
  CacheLine* older = nullptr;
  uint8_t queue_id = 0;
  uint8_t hits = 0;

  [[nodiscard]] size_t bytes() const { return sizeof(CacheLine) + query.size() + answer.size(); }
};

// An intrusive FIFO list of cache entries. It does not own them.
class LineQueue {
 public:
  void push(CacheLine& line) {
    line.newer = nullptr;
    line.older = newest_;
    (newest_ == nullptr ? oldest_ : newest_->newer) = &line;
    newest_ = &line;
    ++count_;
    bytes_ += line.bytes();
  }
  void remove(CacheLine& line) {
    (line.newer == nullptr ? newest_ : line.newer->older) = line.older;
    (line.older == nullptr ? oldest_ : line.older->newer) = line.newer;
    --count_;
    bytes_ -= line.bytes();
  }
  void set_answer(CacheLine& line, std::string answer) {
    bytes_ = bytes_ - line.answer.size() + answer.size();
    line.answer.swap(answer);  // an assignment could keep the old buffer
  }
  [[nodiscard]] CacheLine* oldest() const { return oldest_; }
  [[nodiscard]] size_t count() const { return count_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  CacheLine* newest_ = nullptr;
  CacheLine* oldest_ = nullptr;
  size_t count_ = 0;
  size_t bytes_ = 0;
};

class Region {
 public:
  explicit Region(const RegionOptions& options = {}) : options_(options) {}

  void set_options(const RegionOptions& options);
  [[nodiscard]] const RegionOptions& options() const { return options_; }

  void on_insert(CacheLine& line);
  void on_hit(CacheLine& line);
  // Both functions preserve the line's position in the eviction order.
  void mark_stale(CacheLine& line);
  void refresh(CacheLine& line, std::string_view answer);
  // Must be called before the cache entry is erased.
  void on_remove(CacheLine& line);
  // A cache entry is valid only under the lease with which it was cached. Returns the number of
  // entries for this lease and generation (see LeaseScopeRef) that are not stale.
  [[nodiscard]] uint64_t line_count_in(LeaseScopeRef scope) const {
    const bool is_known = scope.index < lines_by_scope_.size() &&
                          lines_by_scope_[scope.index].generation == scope.generation;
    if (!is_known) {
      return 0;
    }
    return lines_by_scope_[scope.index].lines;
  }
  // Returns the next cache entry to evict, or null if the region is within its limits. The caller
  // must remove that entry before the next call.
  [[nodiscard]] CacheLine* next_victim();

  [[nodiscard]] RegionStats stats() const;
  RegionStats counts;  // hits, misses and invalidations; the user of the Region counts them

 private:
  [[nodiscard]] bool is_full() const;
  [[nodiscard]] bool is_small_queue_full() const;
  [[nodiscard]] LineQueue& queue_of(const CacheLine& line);
  void decrement_scope_count(const CacheLine& line);
  void promote(CacheLine& line);
  void add_to_ghost_queue(LineId id);

  struct ScopeLines {
    // Counts the cache entries of one lease. A new generation of the lease invalidates all earlier
    // entries, so `lines` counts only those of the newest generation seen so far, `sequence`.
    uint64_t generation = 0;
    uint64_t lines = 0;
  };

  RegionOptions options_;
  std::vector<ScopeLines> lines_by_scope_;
  LineQueue small_queue_;  // only for S3-FIFO
  LineQueue main_queue_;   // with LRU: ordered by last read
  // The ghost queue of S3-FIFO: ids recently evicted from small_queue_, oldest first. An id can
  // appear twice, so each entry has a sequence number, and ghost_sequences_ holds the newest one of
  // each id.
  std::deque<std::pair<LineId, uint64_t>> ghost_queue_;
  std::unordered_map<LineId, uint64_t, LineHash> ghost_sequences_;
  uint64_t ghost_insertions_ = 0;
};

}  // namespace quorate::coherence
