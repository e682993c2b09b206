// SPDX-License-Identifier: Apache-2.0
// Clock: the only source of time. The simulator's implementation drifts and jumps.
#pragma once

#include "base/time.h"

namespace quorate::env {

class Clock {
 public:
  virtual ~Clock() = default;
  // Returns the monotonic time. It never goes back, but may stand still while the process is
  // paused.
  [[nodiscard]] virtual Instant now() const = 0;
  // Returns the wall time, which may jump in either direction. The timestamps of log entries come
  // from env/slewing_clock.h, which reads this time and smooths the jumps.
  [[nodiscard]] virtual Stamp wall() const = 0;
};

}  // namespace quorate::env
