// SPDX-License-Identifier: Apache-2.0
// The in-memory indexes of a queue, which are derived from its stored messages. A stored message is
// "live" unless it has been dead-lettered. Invariants:
//
//   1. Queue::ready contains exactly the messages that can be delivered now: they are waiting, and
//      no earlier live message has the same key.
//   2. Queue::ids_by_key has an entry for each key with live messages, which lists all of them.
//   3. Each live (not dead) message is counted once: as waiting, delayed or in flight.
#pragma once

#include <bit>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "base/limits.h"
#include "service/queue/message.h"
#include "service/queue/record.h"

namespace quorate::service::queue {

// A position in the delivery order. Higher priorities come first, then older messages.
struct DeliverySortKey {
  uint64_t priority_rank = 0;
  MessageId id = {};
  auto operator<=>(const DeliverySortKey&) const = default;
};

// The messages that can be delivered now, in delivery order.
//
// A queue may hold ten million waiting messages, so this is a sparse bitmap: each map node covers
// 64 consecutive message ids.
class ReadySet {
 public:
  [[nodiscard]] bool empty() const { return size_ == 0; }
  [[nodiscard]] size_t size() const { return size_; }
  // REQUIRES: !empty().
  [[nodiscard]] DeliverySortKey first() const {
    const auto& [position, bits] = *bitmaps_.begin();
    const auto bit = static_cast<uint64_t>(std::countr_zero(bits));
    return {position.priority_rank, MessageId(position.block * kIdsPerBlock + bit)};
  }
  // Adds a message to the set; does nothing if it is there already.
  void insert(const DeliverySortKey& key) {
    uint64_t& bits = bitmaps_[position_of(key)];
    if ((bits & bit_of(key)) == 0) {
      ++size_;
    }
    bits |= bit_of(key);
  }
  // Removes a message from the set; does nothing if it is not there.
  void erase(const DeliverySortKey& key) {
    const auto found = bitmaps_.find(position_of(key));
    if (found == bitmaps_.end() || (found->second & bit_of(key)) == 0) {
      return;
    }
    --size_;
    found->second &= ~bit_of(key);
    if (found->second == 0) {
      bitmaps_.erase(found);
    }
  }
  // Returns an estimate, which assumes 48 bytes of overhead per std::map node.
  [[nodiscard]] size_t memory_bytes() const {
    return bitmaps_.size() * (sizeof(BlockPosition) + 48);
  }
  bool operator==(const ReadySet&) const = default;

 private:
  static constexpr uint64_t kIdsPerBlock = 64;
  struct BlockPosition {
    uint64_t priority_rank = 0;
    uint64_t block = 0;
    auto operator<=>(const BlockPosition&) const = default;
  };
  [[nodiscard]] static BlockPosition position_of(const DeliverySortKey& key) {
    return {key.priority_rank, key.id.value() / kIdsPerBlock};
  }
  [[nodiscard]] static uint64_t bit_of(const DeliverySortKey& key) {
    return uint64_t{1} << (key.id.value() % kIdsPerBlock);
  }

  std::map<BlockPosition, uint64_t> bitmaps_;
  size_t size_ = 0;
};

[[nodiscard]] inline DeliverySortKey delivery_key_of(const MessageRecord& message, MessageId id) {
  return {limits::kQueuePriorityMax - message.priority, id};
}

// The share of one queue in a QueueSummary (queue_summary.h).
struct SummaryContribution {
  QueueStats stats = {};
  size_t memory_bytes = 0;
  Stamp remove_at = Stamp::never();
  bool operator==(const SummaryContribution&) const = default;
};

struct Queue {
  std::string_view name = {};  // points into the key of the map
  QueueRecord record = {};
  ReadySet ready = {};
  // For each ordering key, the ids of its live messages. Only the first one may be delivered.
  std::map<std::string, std::set<MessageId>, std::less<>> ids_by_key = {};
  uint64_t live_bytes = 0;             // size of the records and bodies of live messages
  uint64_t dedup_and_fence_count = 0;  // the records for which is_dedup_or_fence() is true
  SummaryContribution summary_contribution = {};  // as of the last QueueSummary::update()
  bool is_changed = false;                        // the current command has changed the queue
  bool is_dirty = false;                          // that includes its record, which must be saved

  [[nodiscard]] MessageCounts& counts() { return record.counts; }
  [[nodiscard]] const MessageCounts& counts() const { return record.counts; }
  [[nodiscard]] uint64_t live_count() const {
    return counts().waiting + counts().delayed + counts().in_flight;
  }
  // True if nobody has configured the queue, and it stores nothing that a later command needs.
  [[nodiscard]] bool is_unused() const {
    return live_count() + counts().dead + dedup_and_fence_count == 0 && !record.is_configured &&
           record.settings == Settings();
  }
};

// The comparator is transparent, so that a lookup does not copy the name.
using Queues = std::map<std::string, Queue, std::less<>>;

}  // namespace quorate::service::queue
