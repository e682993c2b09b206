// SPDX-License-Identifier: Apache-2.0
// SlewingClock: a wall clock that slews instead of jumping with the system clock.
//
// If the system clock were set an hour forward, every TTL and lease that this node manages would
// expire at once. So wall() starts at the system time, advances with the monotonic clock, and slews
// towards the system time by at most an eighth of the elapsed time. A TTL is therefore never off by
// more than an eighth, and a jump of one hour is absorbed within eight hours. Ordinary NTP
// corrections, a few hundred parts per million, are followed at once. wall() never goes back. See
// docs/decisions/time.md.
//
// Not thread-safe: wall() updates internal state.
#pragma once

#include <algorithm>

#include "base/time.h"
#include "env/clock.h"

namespace quorate::env {

class SlewingClock final : public Clock {
 public:
  static constexpr int64_t kSlewRateDivisor = 8;
  // The system clock is read at most this often. A read costs as much as looking up a key, which is
  // too much for every call of wall().
  static constexpr Duration kWallReadInterval = Duration::micros(100);

  explicit SlewingClock(const Clock& system_clock)
      : system_clock_(system_clock),
        last_query_at_(system_clock.now()),
        wall_read_at_(last_query_at_),
        offset_(offset_of(system_clock.wall(), last_query_at_)) {}

  [[nodiscard]] Instant now() const override { return system_clock_.now(); }
  [[nodiscard]] Stamp wall() const override { return wall_at(system_clock_.now()); }
  // Like wall(), for a caller that has just called now().
  [[nodiscard]] Stamp wall_at(Instant now) const {
    now = std::max(now, last_query_at_);
    last_query_at_ = now;
    if (now - wall_read_at_ >= kWallReadInterval) {
      const Duration max_step = (now - wall_read_at_) / kSlewRateDivisor;
      wall_read_at_ = now;
      const Duration error = offset_of(system_clock_.wall(), now) + correction_ - offset_;
      offset_ = offset_ + std::clamp(error, Duration() - max_step, max_step);
    }
    return Stamp::from_micros(Duration::nanos((now + offset_).nanos()).micros());
  }
  // Makes the clock gradually approach the system time plus `correction`. This is used when the
  // system clock is known to be wrong.
  void set_correction(Duration correction) { correction_ = correction; }
  // Makes wall() jump by `delta`, forwards or backwards. Call this only before any code relies on
  // wall(), which otherwise never jumps or goes back.
  void jump_by(Duration delta) { offset_ = offset_ + delta; }
  // Returns the offset of this wall clock from the monotonic clock: wall() minus now().
  [[nodiscard]] Duration offset() const { return offset_; }
  // Returns how far the system clock is ahead of wall(). The value is reported to the operator.
  [[nodiscard]] Duration system_clock_lead() const {
    return offset_of(system_clock_.wall(), system_clock_.now()) - offset_;
  }

 private:
  // Added to each reading of the system clock, which is truncated to microseconds. Otherwise wall()
  // could lag behind the true system time, and a key could briefly outlive its TTL.
  static constexpr Duration kTruncationMargin = Duration::nanos(999);

  static Duration offset_of(Stamp wall, Instant now) {
    return Duration::micros(wall.micros()) + kTruncationMargin - Duration::nanos(now.nanos());
  }

  const Clock& system_clock_;
  mutable Instant last_query_at_;
  mutable Instant wall_read_at_;
  mutable Duration offset_;  // wall() minus now()
  Duration correction_;
};

}  // namespace quorate::env
