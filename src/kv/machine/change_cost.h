// SPDX-License-Identifier: Apache-2.0
// ChangeCost: the price of changes, which counts against the budget of a Redis command
// (redis::WorkBudget).
//
// The price decides whether a command is undone, so it is part of the format. It depends only on
// which keys, rows and index entries a command changes, and on their logical sizes. It is never
// read from the table, the undo journal or the expiry queue. An optimization may therefore defer,
// merge or skip the work on those, as long as it still reports each change here.
#pragma once

#include <algorithm>
#include <cstdint>

namespace quorate::kv {

// Converts between two units of CPU work. The code in src/kv counts copied bytes, and Redis
// commands count "steps" (redis::WorkBudget). One step takes about as long as copying this many
// bytes.
inline constexpr uint64_t kWorkPerStep = 64;

// Both sums only grow, even if a change is undone. The work of writing the new bytes is not
// included, because it differs between keys (KeyStore::work()) and rows.
struct ChangeCost {
  // In a large table, a change and its possible rollback each cause several CPU cache misses.
  static constexpr uint64_t kStepsPerChange = 14;
  // The memory for the rollback of a change, and for a new item, besides names and values.
  static constexpr uint64_t kChangeOverheadBytes = 8;
  static constexpr uint64_t kItemOverheadBytes = 32;

  void charge_insert(uint64_t name_bytes, uint64_t new_bytes) {
    charge_update(name_bytes, 0, name_bytes + new_bytes + kItemOverheadBytes);
  }
  void charge_update(uint64_t name_bytes, uint64_t old_bytes, uint64_t new_bytes) {
    work += kStepsPerChange * kWorkPerStep + name_bytes + old_bytes;
    memory_bytes += kChangeOverheadBytes + name_bytes + std::max(old_bytes, new_bytes);
  }
  void charge_erase(uint64_t name_bytes, uint64_t old_bytes) {
    charge_update(name_bytes, old_bytes, 0);
  }

  [[nodiscard]] ChangeCost operator+(const ChangeCost& other) const {
    return {work + other.work, memory_bytes + other.memory_bytes};
  }

  uint64_t work = 0;  // in copied bytes
  uint64_t memory_bytes = 0;
};

}  // namespace quorate::kv
