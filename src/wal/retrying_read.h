// SPDX-License-Identifier: Apache-2.0
// read_with_retries: retries a read after an I/O error. Errors of network storage are often
// transient, and the data may exist only on this node.
#pragma once

#include "base/status.h"

namespace quorate::wal {

// Calls `read`, which must return a Result, and retries a few times if it fails with kUnavailable.
template <class Read>
auto read_with_retries(Read read) {
  constexpr int kAttemptCountMax = 5;
  auto result = read();
  for (int attempted = 1;
       attempted < kAttemptCountMax && result.status().code() == Code::kUnavailable; ++attempted) {
    result = read();
  }
  return result;
}

}  // namespace quorate::wal
