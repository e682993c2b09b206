// SPDX-License-Identifier: Apache-2.0
#include "node/serving/apply_lag_throttle.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

class ApplyLagThrottleTest : public ::testing::Test {
 protected:
  void apply_for(Duration time, bool has_more = false) {
    flow_.on_apply_slice(now_, now_ + time, has_more);
    now_ = now_ + time;
  }

  Instant now_ = Instant() + Duration::seconds(1);
  ApplyLagThrottle flow_;
};

TEST_F(ApplyLagThrottleTest,
       gaps_between_applies_count_as_busy_time_only_while_entries_are_pending) {
  for (const bool has_more : {false, true}) {
    apply_for(Duration::millis(3), has_more);
    now_ = now_ + ApplyLagThrottle::kWindowMin;
    apply_for(Duration::millis(3));
    EXPECT_EQ(flow_.is_check_due(), has_more);
  }
}

TEST_F(ApplyLagThrottleTest, cheap_writes_are_not_paused_for_a_lagging_follower) {
  apply_for(ApplyLagThrottle::kWindowMin);
  for (int count = 0; count < 10'000; ++count) {
    ASSERT_FALSE(flow_.on_lagging(now_));
    flow_.on_proposed();
    apply_for(Duration::micros(50));
    now_ = now_ + Duration::millis(1);
  }
}

TEST_F(ApplyLagThrottleTest, background_work_does_not_extend_a_pause) {
  apply_for(Duration::seconds(9));
  EXPECT_TRUE(flow_.on_lagging(now_));
  apply_for(ApplyLagThrottle::kPauseMax);
  EXPECT_FALSE(flow_.on_lagging(now_));
  EXPECT_FALSE(flow_.is_paused(now_));
  flow_.on_proposed();
  EXPECT_TRUE(flow_.on_lagging(now_));
}

}  // namespace
}  // namespace quorate::node
