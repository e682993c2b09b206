// SPDX-License-Identifier: Apache-2.0
#include "coherence/region.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::coherence {
namespace {

constexpr uint8_t kSmallQueue = 1;
constexpr uint8_t kMainQueue = 2;
constexpr uint8_t kHitsMax = 3;
constexpr size_t kSmallQueueDivisor = 10;

}  // namespace

void Region::set_options(const RegionOptions& options) {
  options_ = options;
  // S3-FIFO eviction uses two queues, small_queue_ and main_queue_, but LRU uses only main_queue_.
  // After a switch to LRU, move all cache entries to main_queue_.
  while (options_.eviction == EvictionPolicy::kLru && small_queue_.count() != 0) {
    promote(*small_queue_.oldest());
  }
}

void Region::promote(CacheLine& line) {
  small_queue_.remove(line);
  line.queue_id = kMainQueue;
  line.hits = 0;
  main_queue_.push(line);
}

void Region::on_insert(CacheLine& line) {
  const bool is_ghost_hit = ghost_sequences_.erase(line.id) != 0;
  const bool enters_small_queue = options_.eviction == EvictionPolicy::kS3Fifo && !is_ghost_hit;
  line.hits = 0;
  line.queue_id = enters_small_queue ? kSmallQueue : kMainQueue;
  (enters_small_queue ? small_queue_ : main_queue_).push(line);
  if (line.scope.index >= lines_by_scope_.size()) {
    lines_by_scope_.resize(line.scope.index + 1);
  }
  ScopeLines& scope_lines = lines_by_scope_[line.scope.index];
  scope_lines = {line.scope.generation, line_count_in(line.scope) + 1};
}

void Region::on_hit(CacheLine& line) {
  if (options_.eviction == EvictionPolicy::kS3Fifo) {
    line.hits = std::min<uint8_t>(line.hits + 1, kHitsMax);
    return;
  }
  if (line.newer != nullptr) {
    main_queue_.remove(line);
    main_queue_.push(line);
  }
}

void Region::mark_stale(CacheLine& line) {
  decrement_scope_count(line);
  line.is_stale = true;
  queue_of(line).set_answer(line, {});
}

void Region::refresh(CacheLine& line, std::string_view answer) {
  ASSERT(line.is_stale && lines_by_scope_[line.scope.index].generation == line.scope.generation);
  ++lines_by_scope_[line.scope.index].lines;
  line.is_stale = false;
  queue_of(line).set_answer(line, std::string(answer));
}

void Region::on_remove(CacheLine& line) {
  queue_of(line).remove(line);
  decrement_scope_count(line);
}

LineQueue& Region::queue_of(const CacheLine& line) {
  return line.queue_id == kSmallQueue ? small_queue_ : main_queue_;
}

void Region::decrement_scope_count(const CacheLine& line) {
  if (!line.is_stale && line_count_in(line.scope) != 0) {
    --lines_by_scope_[line.scope.index].lines;
  }
}

bool Region::is_full() const {
  return small_queue_.count() + main_queue_.count() > options_.entries_max ||
         small_queue_.bytes() + main_queue_.bytes() > options_.bytes_max;
}

bool Region::is_small_queue_full() const {
  return small_queue_.count() > options_.entries_max / kSmallQueueDivisor ||
         small_queue_.bytes() > options_.bytes_max / kSmallQueueDivisor;
}

CacheLine* Region::next_victim() {
  if (!is_full()) {
    return nullptr;
  }
  // The loop terminates, because each iteration promotes an entry or decrements its hit count.
  while (true) {
    if (small_queue_.count() != 0 && (is_small_queue_full() || main_queue_.count() == 0)) {
      CacheLine* const line = small_queue_.oldest();
      if (line->hits == 0) {
        add_to_ghost_queue(line->id);
        return line;
      }
      promote(*line);
      continue;
    }
    CacheLine* const line = main_queue_.oldest();
    if (line->hits == 0) {
      return line;
    }
    main_queue_.remove(*line);
    --line->hits;
    main_queue_.push(*line);
  }
}

void Region::add_to_ghost_queue(LineId id) {
  ghost_queue_.emplace_back(id, ++ghost_insertions_);
  ghost_sequences_[id] = ghost_insertions_;
  while (ghost_queue_.size() > options_.entries_max ||
         ghost_queue_.size() > main_queue_.count() + small_queue_.count()) {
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
  stats.entries = small_queue_.count() + main_queue_.count();
  stats.bytes = small_queue_.bytes() + main_queue_.bytes();
  return stats;
}

}  // namespace quorate::coherence
