// SPDX-License-Identifier: Apache-2.0
#include "coherence/region.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::coherence {
namespace {

constexpr uint8_t kSmall = 1;
constexpr uint8_t kMain = 2;
constexpr uint8_t kHitsMax = 3;
constexpr size_t kSmallQueueDivisor = 10;

}  // namespace

void Region::set_options(const RegionOptions& options) {
  options_ = options;
  // S3-FIFO eviction uses two queues, small_ and main_, but LRU uses only main_. After a switch to
  // LRU, move all cache entries to main_.
  while (options_.eviction == EvictionPolicy::kLru && small_.count() != 0) {
    promote(*small_.oldest());
  }
}

void Region::promote(CacheLine& line) {
  small_.remove(line);
  line.queue = kMain;
  line.hits = 0;
  main_.push(line);
}

void Region::on_insert(CacheLine& line) {
  const bool is_known = ghost_sequences_.erase(line.id) != 0;
  const bool is_small = options_.eviction == EvictionPolicy::kS3Fifo && !is_known;
  line.hits = 0;
  line.queue = is_small ? kSmall : kMain;
  (is_small ? small_ : main_).push(line);
  if (line.scope.index >= by_scope_.size()) {
    by_scope_.resize(line.scope.index + 1);
  }
  ScopeLines& scope_lines = by_scope_[line.scope.index];
  scope_lines = {line.scope.generation, lines_of(line.scope) + 1};
}

void Region::on_hit(CacheLine& line) {
  if (options_.eviction == EvictionPolicy::kS3Fifo) {
    line.hits = std::min<uint8_t>(line.hits + 1, kHitsMax);
    return;
  }
  if (line.newer != nullptr) {
    main_.remove(line);
    main_.push(line);
  }
}

void Region::mark_stale(CacheLine& line) {
  leave_scope(line);
  line.is_stale = true;
  queue_of(line).set_answer(line, {});
}

void Region::refresh(CacheLine& line, std::string_view answer) {
  ASSERT(line.is_stale && by_scope_[line.scope.index].generation == line.scope.generation);
  ++by_scope_[line.scope.index].lines;
  line.is_stale = false;
  queue_of(line).set_answer(line, std::string(answer));
}

void Region::on_remove(CacheLine& line) {
  queue_of(line).remove(line);
  leave_scope(line);
}

LineQueue& Region::queue_of(const CacheLine& line) { return line.queue == kSmall ? small_ : main_; }

void Region::leave_scope(const CacheLine& line) {
  if (!line.is_stale && lines_of(line.scope) != 0) {
    --by_scope_[line.scope.index].lines;
  }
}

bool Region::is_full() const {
  return small_.count() + main_.count() > options_.entries_max ||
         small_.bytes() + main_.bytes() > options_.bytes_max;
}

bool Region::small_is_full() const {
  return small_.count() > options_.entries_max / kSmallQueueDivisor ||
         small_.bytes() > options_.bytes_max / kSmallQueueDivisor;
}

CacheLine* Region::next_victim() {
  if (!is_full()) {
    return nullptr;
  }
  // The loop terminates, because each iteration promotes an entry or decrements its hit count.
  while (true) {
    if (small_.count() != 0 && (small_is_full() || main_.count() == 0)) {
      CacheLine* const line = small_.oldest();
      if (line->hits == 0) {
        add_to_ghost_queue(line->id);
        return line;
      }
      promote(*line);
      continue;
    }
    CacheLine* const line = main_.oldest();
    if (line->hits == 0) {
      return line;
    }
    main_.remove(*line);
    --line->hits;
    main_.push(*line);
  }
}

void Region::add_to_ghost_queue(LineId id) {
  ghost_queue_.emplace_back(id, ++ghost_insertions_);
  ghost_sequences_[id] = ghost_insertions_;
  while (ghost_queue_.size() > options_.entries_max ||
         ghost_queue_.size() > main_.count() + small_.count()) {
    const auto [oldest, number] = ghost_queue_.front();
    ghost_queue_.pop_front();
    const auto ghost = ghost_sequences_.find(oldest);
    if (ghost != ghost_sequences_.end() && ghost->second == number) {
      ghost_sequences_.erase(ghost);
    }
  }
}

RegionStats Region::stats() const {
  RegionStats stats = counts;
  stats.entries = small_.count() + main_.count();
  stats.bytes = small_.bytes() + main_.bytes();
  return stats;
}

}  // namespace quorate::coherence
