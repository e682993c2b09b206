// SPDX-License-Identifier: Apache-2.0
#include "node/serving/apply_lag_throttle.h"

#include <algorithm>
#include <utility>

namespace quorate::node {

void ApplyLagThrottle::on_apply_slice(Instant started_at, Instant ended_at, bool has_more) {
  apply_time_ = apply_time_ + (ended_at - std::min(started_at, busy_since_));
  busy_since_ = has_more ? ended_at : Instant::never();
}

void ApplyLagThrottle::on_caught_up(Index applied) {
  checkpoint_ = applied;
  apply_time_ = Duration();
  resume_at_ = Instant();
}

bool ApplyLagThrottle::on_lagging(Instant now) {
  if (!std::exchange(may_pause_, false)) {
    return false;
  }
  const Duration excess = std::exchange(apply_time_, window_) - window_;
  resume_at_ = std::min(std::max(resume_at_, now) + excess * kPauseFactor, now + kPauseMax);
  return is_paused(now);
}

}  // namespace quorate::node
