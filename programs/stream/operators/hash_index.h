// SPDX-License-Identifier: Apache-2.0
// HashIndex: finds the position of a hash in a list, with one access to memory that can be begun
// in advance. A map with nodes takes three, which would be most of the time of a running total.
#pragma once

#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

namespace quorate::stream {

class HashIndex {
 public:
  static constexpr size_t kNone = SIZE_MAX;

  // Returns the position of the hash, which is `position` if it had none.
  size_t insert(uint64_t hash, size_t position) {
    if (2 * (count_ + 1) > slots_.size()) {
      for (const Slot& slot : std::exchange(slots_, std::vector<Slot>(2 * slots_.size()))) {
        if (slot.position != kNone) {
          slots_[slot_of(slot.hash)] = slot;
        }
      }
    }
    Slot& slot = slots_[slot_of(hash)];
    if (slot.position == kNone) {
      slot = {hash, position};
      ++count_;
    }
    return slot.position;
  }

  // The hash must be there.
  void move(uint64_t hash, size_t position) { slots_[slot_of(hash)].position = position; }

  // The hash must be there. Later ones move into the gap, unless that is before their own slot.
  void erase(uint64_t hash) {
    size_t gap = slot_of(hash);
    for (size_t next = wrap(gap + 1); slots_[next].position != kNone; next = wrap(next + 1)) {
      if (wrap(next - slots_[next].hash) >= wrap(next - gap)) {
        slots_[std::exchange(gap, next)] = slots_[next];
      }
    }
    slots_[gap] = {};
    --count_;
  }

  [[nodiscard]] size_t find(uint64_t hash) const { return slots_[slot_of(hash)].position; }
  void prefetch(uint64_t hash) const { __builtin_prefetch(&slots_[wrap(hash)]); }
  [[nodiscard]] size_t bytes() const { return slots_.size() * sizeof(Slot); }

 private:
  struct Slot {
    uint64_t hash = 0;
    size_t position = kNone;
  };

  [[nodiscard]] size_t wrap(uint64_t number) const { return number & (slots_.size() - 1); }
  // The slot that has the hash, or the free one that would get it.
  [[nodiscard]] size_t slot_of(uint64_t hash) const {
    size_t slot = wrap(hash);
    while (slots_[slot].position != kNone && slots_[slot].hash != hash) {
      slot = wrap(slot + 1);
    }
    return slot;
  }

  std::vector<Slot> slots_ = std::vector<Slot>(4);  // a power of two; at most half are used
  size_t count_ = 0;
};

}  // namespace quorate::stream
