// SPDX-License-Identifier: Apache-2.0
// Region: limits the memory that a node uses for one keyspace, and decides which lines it evicts
// first.
//
//   LRU       the line that nobody has read for the longest time
//   S3-FIFO   most lines are read once. New ones pass a small queue, a tenth of the room; those
//             that are read again there move to the main queue. Lines that were given up lately
//             are remembered by their numbers, and go to the main queue when they come back. A read
//             moves nothing.
//
//             new --> [ small queue ] --read again--> [ main queue ] --not read--> out
//                           |                            ^      |
//                           +---> out, remembered -------+      +--read--> once more round
//
// S3-FIFO: Yang and others, "FIFO queues are all you need for cache eviction", SOSP 2023.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/time.h"
#include "coherence/messages.h"
#include "coherence/stats.h"

namespace quorate::coherence {

// Line: an answer that this node keeps in memory, and the queues in which the lines of a region
// stand for eviction.

// Under whose lease a line stands: an index into the holder's scopes, and which use of it.
struct ScopeRef {
  uint32_t at = 0;
  uint64_t number = 0;
};

class Region;

struct Line {
  LineId id;
  Region* region = nullptr;
  ScopeRef scope = {};
  Instant end = Instant::never();  // it changes by itself
  std::string query = {};          // two queries may have one id
  std::string answer = {};

  // The region's eviction policy alone uses these.
  Line* newer = nullptr;
  Line* older = nullptr;
  uint8_t queue = 0;
  uint8_t hits = 0;

  [[nodiscard]] size_t bytes() const { return sizeof(Line) + query.size() + answer.size(); }
};

// Lines in the order in which they came; it does not own them.
class LineQueue {
 public:
  void push(Line& line) {
    line.newer = nullptr;
    line.older = newest_;
    (newest_ == nullptr ? oldest_ : newest_->newer) = &line;
    newest_ = &line;
    ++count_;
    bytes_ += line.bytes();
  }
  void remove(Line& line) {
    (line.newer == nullptr ? newest_ : line.newer->older) = line.older;
    (line.older == nullptr ? oldest_ : line.older->newer) = line.newer;
    --count_;
    bytes_ -= line.bytes();
  }
  [[nodiscard]] Line* oldest() const { return oldest_; }
  [[nodiscard]] size_t count() const { return count_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  Line* newest_ = nullptr;
  Line* oldest_ = nullptr;
  size_t count_ = 0;
  size_t bytes_ = 0;
};

class Region {
 public:
  explicit Region(const RegionOptions& options = {}) : options_(options) {}

  void set_options(const RegionOptions& options);
  [[nodiscard]] const RegionOptions& options() const { return options_; }

  void added(Line& line);
  void was_read(Line& line);
  // Before the line goes, or changes its size.
  void removing(Line& line);
  // How many lines stand under this use of a scope.
  [[nodiscard]] uint64_t lines_of(ScopeRef scope) const {
    const bool is_known = scope.at < by_scope_.size() && by_scope_[scope.at].number == scope.number;
    return is_known ? by_scope_[scope.at].lines : 0;
  }
  // The line to give up next; null while there is room. REQUIRES: it is removed before the next
  // call.
  [[nodiscard]] Line* victim();

  [[nodiscard]] RegionStats stats() const;
  RegionStats counts;  // what the holder counts: hits, misses, invalidations

 private:
  [[nodiscard]] bool is_full() const;
  [[nodiscard]] bool small_is_full() const;
  void promote(Line& line);
  void remember(LineId id);

  struct InScope {
    uint64_t number = 0;  // the latest use of the scope
    uint64_t lines = 0;
  };

  RegionOptions options_;
  std::vector<InScope> by_scope_;
  LineQueue small_;  // of S3-FIFO
  LineQueue main_;   // of LRU: the order of reads
  // Given up from the small queue lately, oldest first; a number tells which use of an id it is.
  std::deque<std::pair<LineId, uint64_t>> gone_;
  std::unordered_map<LineId, uint64_t> gone_numbers_;
  uint64_t gone_count_ = 0;
};

}  // namespace quorate::coherence
