// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/write_stalls.h"

#include <algorithm>

namespace quorate::node {

void WriteStalls::Stopwatch::set(WriteStallReason reason, Instant now) {
  if (reason_ == WriteStallReason::kNone) {
    waiting_since_ = now;
    counted_until_ = now;
  } else if (now > counted_until_) {
    StallDurations& times = stalls_.times_[static_cast<size_t>(reason_)];
    times.total = times.total + (now - counted_until_);
    if (now - waiting_since_ >= kSlowWaitThreshold) {
      times.add_slow(counted_until_, now);
    }
    counted_until_ = now;
  }
  reason_ = reason;
}

const WriteStallName* WriteStalls::main_reason(Instant now) const {
  const auto slow_time = [&](const WriteStallName& name) {
    return times_[static_cast<size_t>(name.reason)].slow_time_at(now);
  };
  const WriteStallName& worst = *std::ranges::max_element(kWriteStallNames, {}, slow_time);
  return slow_time(worst) >= kSlowTimeMin ? &worst : nullptr;
}

// Overlapping waits count once. Otherwise one slow sync that delays a thousand groups would look
// like a lasting problem.
void WriteStalls::StallDurations::add_slow(Instant begin, Instant end) {
  if (end > slow_time_as_of) {
    slow_time = slow_time_at(end) + (end - std::max(begin, slow_time_as_of));
    slow_time_as_of = end;
  }
}

Duration WriteStalls::StallDurations::slow_time_at(Instant now) const {
  const int64_t halvings =
      now.nanos() / kHalfLife.nanos() - slow_time_as_of.nanos() / kHalfLife.nanos();
  return Duration::nanos(slow_time.nanos() >> std::clamp<int64_t>(halvings, 0, 63));
}

}  // namespace quorate::node
