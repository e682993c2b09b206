// SPDX-License-Identifier: Apache-2.0
// SteadyClock: a node's clock, of which no jump of the machine's wall clock is felt.
//
// If a machine's clock is set an hour forward, every TTL and every lease that this node manages
// would expire at once, and keys that should live for another 59 minutes would be lost. So wall()
// starts with the machine's wall clock, continues by the monotonic clock, and approaches the wall
// clock again by at most an eighth of the time that passes. TTLs are never more than an eighth too
// short or too long, whatever happens to the clock, and after a jump of an hour the two agree again
// within eight hours. Corrections of ordinary time services, some hundred parts in a million, are
// followed at once. wall() never goes back. See docs/decisions/time.md.
//
// One loop; asking for wall() moves what is kept.
#pragma once

#include <algorithm>

#include "base/time.h"
#include "env/clock.h"

namespace quorate::env {

class SteadyClock final : public Clock {
 public:
  static constexpr int64_t kSlewShare = 8;
  // How often it looks at the machine's wall clock; a look costs as much as a read of a key.
  static constexpr Duration kWallReadInterval = Duration::micros(100);

  explicit SteadyClock(const Clock& real)
      : real_(real),
        asked_(real.now()),
        wall_read_at_(asked_),
        offset_(offset_of(real.wall(), asked_)) {}

  [[nodiscard]] Instant now() const override { return real_.now(); }
  [[nodiscard]] Stamp wall() const override { return wall_at(real_.now()); }
  // For who has just asked for now().
  [[nodiscard]] Stamp wall_at(Instant now) const {
    now = std::max(now, asked_);
    asked_ = now;
    if (now - wall_read_at_ >= kWallReadInterval) {
      const Duration reach = (now - wall_read_at_) / kSlewShare;
      wall_read_at_ = now;
      const Duration off = offset_of(real_.wall(), now) + correction_ - offset_;
      offset_ = offset_ + std::clamp(off, Duration() - reach, reach);
    }
    return Stamp::from_micros(Duration::nanos((now + offset_).nanos()).micros());
  }
  // It draws near to the machine's wall clock plus this, because that one is known to be wrong.
  void follow(Duration correction) { correction_ = correction; }
  // Jumps at once, in any direction. This is only allowed before the time is used.
  void leap(Duration by) { offset_ = offset_ + by; }
  // wall() minus now().
  [[nodiscard]] Duration offset() const { return offset_; }
  // How far the machine's wall clock is ahead of wall(), for the operator.
  [[nodiscard]] Duration behind() const { return offset_of(real_.wall(), real_.now()) - offset_; }

 private:
  // The machine's wall clock tells whole microseconds. Between two looks this one must not be
  // behind it, or a key would be there for a moment after its end.
  static constexpr Duration kRoundedOff = Duration::nanos(999);

  static Duration offset_of(Stamp wall, Instant now) {
    return Duration::micros(wall.micros()) + kRoundedOff - Duration::nanos(now.nanos());
  }

  const Clock& real_;
  mutable Instant asked_;
  mutable Instant wall_read_at_;
  mutable Duration offset_;  // wall() minus now()
  Duration correction_;
};

}  // namespace quorate::env
