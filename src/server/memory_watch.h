// SPDX-License-Identifier: Apache-2.0
// MemoryWatch: keeps the state of a node within its limit, and returns freed memory to the system.
//
// While the state exceeds the limit, commands that need more memory are rejected. A service that
// uses little memory is exempt, so that a queue's backlog blocks neither locks nor small keys.
#pragma once

#include <array>
#include <cstdint>
#include <optional>

#include "base/metrics.h"
#include "node/node.h"
#include "os/process.h"
#include "server/log.h"

namespace quorate::server {

class MemoryWatch {
 public:
  // A service that uses at most 1/kReservedParts of the limit may grow even while the limit is
  // exceeded.
  static constexpr uint64_t kReservedParts = 16;

  struct Parts {
    node::Node& node;
    Metrics& metrics;
    const Log& log;
  };
  // The objects in `parts` must outlive this one. If `returns_memory` is true, freed heap memory is
  // returned to the system. It is false for an embedded node, whose heap belongs to the host
  // program.
  MemoryWatch(const Parts& parts, uint64_t bytes_max, bool returns_memory)
      : parts_(parts), bytes_max_(bytes_max), returns_memory_(returns_memory) {}

  // Measures the state, and starts or stops refusing writes. Should be called several times a
  // second.
  void poll(Instant now);
  [[nodiscard]] uint64_t bytes_max() const { return bytes_max_; }

 private:
  using ByService = std::array<uint64_t, state::kServicesMax>;

  void refuse_growth(uint64_t bytes, const ByService& of);
  void return_freed(uint64_t bytes);

  const Parts parts_;
  const uint64_t bytes_max_;
  const bool returns_memory_;
  node::Node::ServiceSet refused_;
  uint64_t peak_ = 0;  // largest state since memory was last returned
  std::optional<os::HeapSweep> sweep_;
  Instant next_check_at_;
};

}  // namespace quorate::server
