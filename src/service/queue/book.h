// SPDX-License-Identifier: Apache-2.0
// Book: the queues of a group with what is derived from their messages.
//
//   1. Turns are those of all messages that a consumer could get now: they wait, and no earlier
//      message of their key is there.
//   2. A line has all living messages of a key, and there is none without a message.
//   3. Each living message is counted once, as waiting, delayed or in flight.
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

// TurnSet: the messages that a consumer could get now, in the order of delivery.
//
// Ten million messages may wait in one queue, so a message takes a bit here, and not a node of a
// tree: 64 numbers that follow one another share one.

// The order of delivery: higher priorities first, then as the messages came.
struct Turn {
  uint64_t rank = 0;
  MessageId id = {};
  auto operator<=>(const Turn&) const = default;
};

class TurnSet {
 public:
  [[nodiscard]] bool empty() const { return size_ == 0; }
  [[nodiscard]] size_t size() const { return size_; }
  // REQUIRES: !empty().
  [[nodiscard]] Turn first() const {
    const auto& [place, bits] = *runs_.begin();
    const auto bit = static_cast<uint64_t>(std::countr_zero(bits));
    return {place.rank, MessageId(place.run * kRun + bit)};
  }
  // Harmless if it is there.
  void insert(const Turn& turn) {
    uint64_t& bits = runs_[place_of(turn)];
    size_ += (bits & bit_of(turn)) == 0 ? 1 : 0;
    bits |= bit_of(turn);
  }
  // Harmless if it is not there.
  void erase(const Turn& turn) {
    const auto found = runs_.find(place_of(turn));
    if (found == runs_.end() || (found->second & bit_of(turn)) == 0) {
      return;
    }
    --size_;
    found->second &= ~bit_of(turn);
    if (found->second == 0) {
      runs_.erase(found);
    }
  }
  // The size of a node beside its payload is an estimate.
  [[nodiscard]] size_t memory_bytes() const { return runs_.size() * (sizeof(Place) + 48); }
  bool operator==(const TurnSet&) const = default;

 private:
  static constexpr uint64_t kRun = 64;
  struct Place {
    uint64_t rank = 0;
    uint64_t run = 0;
    auto operator<=>(const Place&) const = default;
  };
  [[nodiscard]] static Place place_of(const Turn& turn) {
    return {turn.rank, turn.id.value() / kRun};
  }
  [[nodiscard]] static uint64_t bit_of(const Turn& turn) {
    return uint64_t{1} << (turn.id.value() % kRun);
  }

  std::map<Place, uint64_t> runs_;
  size_t size_ = 0;
};

[[nodiscard]] inline Turn turn_of(const Stored& message, MessageId id) {
  return {limits::kQueuePriorityMax - message.priority, id};
}

struct Queue {
  std::string_view name = {};  // of the map's own key
  QueueRecord record = {};
  TurnSet turns = {};
  std::map<std::string, std::set<MessageId>, std::less<>> lines = {};
  uint64_t living_bytes = 0;  // of the records of living messages, and of their bodies
  bool is_touched = false;    // its record is to be written

  [[nodiscard]] Counts& counts() { return record.counts; }
  [[nodiscard]] const Counts& counts() const { return record.counts; }
  [[nodiscard]] uint64_t living() const {
    return counts().waiting + counts().delayed + counts().in_flight;
  }
};

// For look-ups without a copy of the name.
using Queues = std::map<std::string, Queue, std::less<>>;

}  // namespace quorate::service::queue
