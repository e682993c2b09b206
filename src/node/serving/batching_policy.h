// SPDX-License-Identifier: Apache-2.0
// BatchingPolicy: decides when the groups of a node propose their waiting commands.
//
// A replication round costs the same syncs, frames and wake-ups whether it carries one command or a
// thousand. If rounds are short, it pays to batch the commands that arrive during a round: all
// groups of the node wait for its end, so that their next entries share one frame and one sync on
// every node. If rounds are long (a distant replica, a slow disk), waiting would cost more than it
// saves, so rounds overlap.
//
//   turn n      groups 1, 2, 5 propose      the round begins, with three members
//   ...         commands for 2 and 7        wait
//   turn n + k  1, 2, 5 have applied        the round ends
//   turn next   2, 7 propose                the next one
//
// A group without a quorum never applies its entry, and so would never end the round. After
// kBatchingDelayMax the other groups continue without it.
//
// The class is pure: the caller passes in the time.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "base/assert.h"
#include "base/time.h"

namespace quorate::node {

class BatchingPolicy {
 public:
  // The longest time that proposals wait for the current replication round to end. If rounds
  // usually take longer than this, proposals do not wait at all. The value is a few times the
  // duration of a round within one data center.
  static constexpr Duration kBatchingDelayMax = Duration::millis(1);

  // Called at the start of each iteration of the event loop. From then on, no further group can
  // join a round that began in the previous iteration.
  void begin_turn(Instant now) {
    now_ = now;
    is_joinable_ = false;
    round_just_ended_ = false;
  }
  // Returns true if groups should hold back their proposals in this iteration of the event loop,
  // because a round is in progress. If a round has just ended, they wait for the next iteration, so
  // that all groups can start the next round together.
  [[nodiscard]] bool should_hold() const {
    return average_round_time_ < kBatchingDelayMax &&
           (round_just_ended_ || (!is_joinable_ && is_round_in_progress(now_)));
  }
  // Returns true if groups should delay their proposals in the next iteration of the event loop,
  // because a replication round is in progress and is expected to end soon.
  [[nodiscard]] bool will_hold_next_turn(Instant now) const {
    return average_round_time_ < kBatchingDelayMax && is_round_in_progress(now);
  }

  // Adds a group that proposes an entry to the replication round. Returns the round's number, which
  // the group must later pass to leave_round(). A round can be joined only in the iteration of the
  // event loop in which it began. While an older round is in progress, the group joins nothing and
  // the result is zero.
  [[nodiscard]] uint64_t join_round() {
    if (!is_joinable_ && is_round_in_progress(now_)) {
      return 0;
    }
    if (!is_joinable_) {
      if (member_count_ > 0) {
        record_round_time(now_ - started_at_);  // the previous round timed out
      }
      is_joinable_ = true;
      member_count_ = 0;
      started_at_ = now_;
      ++round_number_;
    }
    ++member_count_;
    return round_number_;
  }
  // Called when a group that joined the round `round_number` has applied its entry, or never will.
  // The round ends when its last group leaves.
  void leave_round(uint64_t round_number) {
    ASSERT(round_number <= round_number_);
    if (round_number == round_number_ && member_count_ > 0 && --member_count_ == 0) {
      record_round_time(now_ - started_at_);
      is_joinable_ = false;
      round_just_ended_ = true;
    }
  }

 private:
  [[nodiscard]] bool is_round_in_progress(Instant now) const {
    return member_count_ > 0 && now - started_at_ < kBatchingDelayMax;
  }
  void record_round_time(Duration duration) {
    average_round_time_ = (average_round_time_ * 7 + std::min(duration, kBatchingDelayMax * 4)) / 8;
  }

  uint64_t round_number_ = 0;
  size_t member_count_ = 0;  // groups that have not left the round
  // True if the round began in this iteration of the event loop, so that groups may still join it.
  bool is_joinable_ = false;
  bool round_just_ended_ = false;  // a round ended in this iteration
  Instant now_;
  Instant started_at_;
  Duration average_round_time_;  // moving average of the duration of rounds
};

}  // namespace quorate::node
