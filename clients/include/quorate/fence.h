// SPDX-License-Identifier: Apache-2.0
// Fence: the fencing token of a lock, as the condition of a write. The write fails if a later
// holder of the lock, with a larger token, has already written to the same Raft group.
// docs/reference/locks.md explains the guarantees.
#pragma once

#include <cstdint>
#include <string>

namespace quorate {

// A call fails with kInvalidArgument if its fence has no lock or the token 0.
struct Fence {
  std::string lock = {};
  uint64_t token = 0;
  uint32_t domain = 0;
};

}  // namespace quorate
