// SPDX-License-Identifier: Apache-2.0
// LeaseClock: the clock by which a client measures its leases. It is monotonic, and keeps running
// while the machine is suspended, because the cluster's time runs on too (docs/decisions/time.md).
//
// A timed wait on a std::condition_variable does not count the time for which the machine was
// suspended, so check this clock again after the wait.
#pragma once

#include <chrono>
#include <cstdint>
#include <ctime>

#include "base/time.h"

namespace quorate::client {

struct LeaseClock {
  using duration = std::chrono::nanoseconds;
  using rep = duration::rep;
  using period = duration::period;
  using time_point = std::chrono::time_point<LeaseClock>;
  static constexpr bool is_steady = true;

  [[nodiscard]] static time_point now() {
    timespec time = {};
    ::clock_gettime(CLOCK_BOOTTIME, &time);
    return time_point(std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec));
  }
};

[[nodiscard]] inline std::chrono::nanoseconds nanos(Duration duration) {
  return std::chrono::nanoseconds(duration.nanos());
}

// Returns the time until `end`, rounded down to the whole milliseconds that requests use. It is
// zero if `end` has passed.
[[nodiscard]] inline Duration time_until(LeaseClock::time_point end) {
  const auto left = std::chrono::duration_cast<std::chrono::milliseconds>(end - LeaseClock::now());
  return Duration::millis(left.count() > 0 ? left.count() : 0);
}

}  // namespace quorate::client
