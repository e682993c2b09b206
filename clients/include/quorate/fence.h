// SPDX-License-Identifier: Apache-2.0
// Fence: a fencing token for a write under a lock. The write fails if a holder with a larger token
// has already written to the same group. docs/guide/locks.md explains the guarantees.
#pragma once

#include <cstdint>
#include <string>

namespace quorate {

struct Fence {
  std::string lock = {};
  uint64_t token = 0;  // zero: no condition
  uint32_t domain = 0;
};

}  // namespace quorate
