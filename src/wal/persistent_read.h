// SPDX-License-Identifier: Apache-2.0
// read_persistently: reads again if the disk fails. A disk behind a network often succeeds a moment
// later, and what counts as lost may exist on this node alone.
#pragma once

#include "base/status.h"

namespace quorate::wal {

// `read` returns a Result. Other failures than kUnavailable are final.
template <class Read>
auto read_persistently(Read read) {
  constexpr int kTries = 5;
  auto result = read();
  for (int attempted = 1; attempted < kTries && result.status().code() == Code::kUnavailable;
       ++attempted) {
    result = read();
  }
  return result;
}

}  // namespace quorate::wal
