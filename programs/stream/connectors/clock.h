// SPDX-License-Identifier: Apache-2.0
// The wall clock in the unit of event time: microseconds since 1970.
#pragma once

#include <chrono>

#include "programs/stream/kernel/batch.h"

namespace quorate::stream {

[[nodiscard]] inline kernel::Time clock_time() {
  const auto since_1970 = std::chrono::system_clock::now().time_since_epoch();
  return std::chrono::duration_cast<std::chrono::microseconds>(since_1970).count();
}

}  // namespace quorate::stream
