// SPDX-License-Identifier: Apache-2.0
// Fence: a condition for a write under a lock: it fails if a holder with a larger token has already
// written there. docs/guide/locks.md explains what this guarantees and what it does not.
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
