// SPDX-License-Identifier: Apache-2.0
// ApplyLagThrottle: slows a leader down while a follower cannot apply entries as fast as it does.
//
// Raft commits an entry once followers have stored it, and an expensive command is cheap to store.
// A follower with less CPU would thus build up a backlog without limit. If it were then elected,
// the group would be unavailable until it had applied that backlog.
//
// After each window of applying, the leader checks whether its followers have applied the
// checkpoint, which is the index at which that window began. Until they have, it pauses between
// proposals in proportion to their cost. It never stops altogether, so that a follower that is
// stuck cannot make the group unavailable.
#pragma once

#include <algorithm>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::node {

class ApplyLagThrottle {
 public:
  static constexpr Duration kWindowMin = Duration::millis(500);
  static constexpr int kPauseFactor = 15;  // a pause is this many times as long as the applying
  // This is half of the default timeout of a request.
  static constexpr Duration kPauseMax = Duration::seconds(5);
  // Shorter pauses add up until they reach this length, because a pause only ends at a tick.
  static constexpr Duration kPauseMin = Duration::millis(100);

  // `report_delay` is the longest time that a healthy follower takes to report its applied index.
  explicit ApplyLagThrottle(Duration report_delay = {})
      : window_(std::max(kWindowMin, report_delay)) {}

  // Records a time slice of applying. If entries are left (`has_more`), the time until the next
  // slice counts too, because other groups compete for the CPU on the followers as well.
  void on_apply_slice(Instant started_at, Instant ended_at, bool has_more);
  void on_proposed() { may_pause_ = true; }

  // If a check is due, the caller must compare the followers with checkpoint() before it proposes,
  // and then call on_caught_up() or on_lagging().
  [[nodiscard]] bool is_check_due() const { return apply_time_ >= window_; }
  [[nodiscard]] Index checkpoint() const { return checkpoint_; }
  // Ends any pause, and begins the next window at the leader's applied index.
  void on_caught_up(Index applied);
  // Returns true if a new pause begins.
  bool on_lagging(Instant now);
  [[nodiscard]] bool is_paused(Instant now) const { return resume_at_ > now + kPauseMin; }

 private:
  Duration window_;
  Index checkpoint_;
  Duration apply_time_;                    // since the checkpoint, less what has caused a pause
  Instant busy_since_ = Instant::never();  // the end of the last slice, if it has left entries
  Instant resume_at_;
  // False from a pause until the next proposal. Expiry continues during a pause, and its work could
  // otherwise extend the pause for ever.
  bool may_pause_ = true;
};

}  // namespace quorate::node
