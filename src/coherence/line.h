// SPDX-License-Identifier: Apache-2.0
// Line: an answer that this node keeps in memory, and the queues in which the lines of a region
// stand for eviction.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

#include "base/time.h"
#include "coherence/messages.h"

namespace quorate::coherence {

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

}  // namespace quorate::coherence
