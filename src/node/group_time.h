// SPDX-License-Identifier: Apache-2.0
// GroupTime: the time of one group, which continues when the leader changes.
//
// The stamps of a group never go back. If its newest stamp is ahead of this node's clock, because
// the last leader's clock was ahead, the time must not stop until the clock gets there: keys would
// outlive their TTL by as much. So it continues from the newest stamp, an eighth slower than the
// clock, until the clock has caught up.
#pragma once

#include <algorithm>

#include "base/mutant.h"
#include "base/time.h"
#include "env/steady_clock.h"

namespace quorate::node {

class GroupTime {
 public:
  // An entry with this stamp is in the log. `now` is when this replica came to know it.
  void learn(Stamp stamp, Instant now) {
    if (stamp > least(now)) {
      stamp_ = stamp;
      since_ = now;
    }
  }
  // Before: `clock` is this node's time at `now`.
  [[nodiscard]] Stamp at(Stamp clock, Instant now) const { return std::max(clock, least(now)); }

 private:
  [[nodiscard]] Stamp least(Instant now) const {
    if (now <= since_ || MUTANT(time_waits_for_the_clock)) {
      return stamp_;
    }
    const Duration passed = now - since_;
    return stamp_ + (passed - passed / env::SteadyClock::kSlewShare);
  }

  Stamp stamp_;
  Instant since_;
};

}  // namespace quorate::node
