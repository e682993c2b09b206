// SPDX-License-Identifier: Apache-2.0
// UseTracker: finds the records of a Table that are in frequent use, so that they spill last.
//
// Recency alone would not do: every row of a backlog is used while it is filled, and again while it
// is drained. So a record counts as frequent only if it was used in two different epochs.
//
// The tracker is a direct-mapped cache. It may miss a frequent record, and it protects at most
// kSlots records, however many are in use. It is local to a replica.
#pragma once

#include <array>
#include <cstdint>

#include "base/time.h"
#include "state/slab.h"

namespace quorate::state {

class UseTracker {
 public:
  static constexpr Duration kEpoch = Duration::millis(250);
  // A use is forgotten after this many epochs.
  static constexpr uint16_t kRecentEpochs = 32;

  // `epoch` is the current epoch, and must outlive this object. It may wrap around.
  explicit UseTracker(const uint16_t& epoch) : epoch_(epoch) {}

  void record_use(Ref ref) {
    Slot& slot = slots_[slot_of(ref)];
    if (slot.ref == ref && is_recent(slot)) {
      slot = {ref, epoch_, slot.is_frequent || slot.used_at != epoch_};
    } else if (!slot.is_frequent || !is_recent(slot)) {
      slot = {ref, epoch_, false};
    }
  }
  void set_frequent(Ref ref) { slots_[slot_of(ref)] = {ref, epoch_, true}; }
  // These must be called when an entry is freed or has moved, because its reference is reused.
  void on_freed(Ref ref) {
    if (Slot& slot = slots_[slot_of(ref)]; slot.ref == ref) {
      slot = {};
    }
  }
  void on_moved(Ref source, Ref target) {
    if (const Slot slot = slots_[slot_of(source)]; slot.ref == source) {
      on_freed(source);
      slots_[slot_of(target)] = {target, slot.used_at, slot.is_frequent};
    }
  }

  [[nodiscard]] bool is_frequent(Ref ref) const {
    const Slot& slot = slots_[slot_of(ref)];
    return slot.ref == ref && slot.is_frequent && is_recent(slot);
  }

 private:
  static constexpr int kSlotBits = 13;
  static constexpr size_t kSlots = size_t{1} << kSlotBits;
  struct Slot {
    Ref ref = Slab::kNone;
    uint16_t used_at = 0;
    bool is_frequent = false;
  };

  // Fibonacci hashing.
  [[nodiscard]] static size_t slot_of(Ref ref) { return ref * 0x9e3779b1u >> (32 - kSlotBits); }
  [[nodiscard]] bool is_recent(const Slot& slot) const {
    return static_cast<uint16_t>(epoch_ - slot.used_at) <= kRecentEpochs;
  }

  const uint16_t& epoch_;
  std::array<Slot, kSlots> slots_ = {};
};

}  // namespace quorate::state
