// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/write_stalls.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

class WriteStallsTest : public ::testing::Test {
 protected:
  static Instant at(int64_t millis) { return Instant() + Duration::millis(millis); }
  void wait(WriteStallReason reason, int64_t begin_millis, int64_t end_millis) {
    WriteStalls::Stopwatch stopwatch(stalls_);
    stopwatch.set(reason, at(begin_millis));
    stopwatch.set(WriteStallReason::kNone, at(end_millis));
  }

  WriteStalls stalls_;
};

TEST_F(WriteStallsTest, write_stall_time_is_accumulated_separately_for_each_cause) {
  WriteStalls::Stopwatch stopwatch(stalls_);
  stopwatch.set(WriteStallReason::kGroupCommit, at(10));
  stopwatch.set(WriteStallReason::kScript, at(12));
  stopwatch.set(WriteStallReason::kScript, at(15));
  stopwatch.set(WriteStallReason::kNone, at(19));
  stopwatch.set(WriteStallReason::kScript, at(50));
  EXPECT_EQ(stalls_.total(WriteStallReason::kGroupCommit).millis(), 2);
  EXPECT_EQ(stalls_.total(WriteStallReason::kScript).millis(), 7);
}

TEST_F(WriteStallsTest, the_cause_of_the_longest_write_stall_is_reported_for_a_few_seconds) {
  wait(WriteStallReason::kApplyBacklog, 0, 1'200);
  wait(WriteStallReason::kSlowFollower, 0, 1'900);
  ASSERT_NE(stalls_.main_reason(at(1'900)), nullptr);
  EXPECT_EQ(stalls_.main_reason(at(1'900))->label, "slow_follower");
  EXPECT_EQ(stalls_.main_reason(at(5'000)), nullptr);
}

TEST_F(WriteStallsTest, continuous_short_waits_are_not_reported_as_slow) {
  for (int64_t millis = 0; millis < 1'900; ++millis) {
    wait(WriteStallReason::kGroupCommit, millis, millis + 1);
  }
  EXPECT_EQ(stalls_.main_reason(at(1'900)), nullptr);
}

TEST_F(WriteStallsTest, one_slow_sync_that_delays_many_groups_is_not_reported_as_slow) {
  for (int group = 0; group < 100; ++group) {
    wait(WriteStallReason::kGroupCommit, 0, 100);
  }
  EXPECT_EQ(stalls_.total(WriteStallReason::kGroupCommit).millis(), 10'000);
  EXPECT_EQ(stalls_.main_reason(at(100)), nullptr);
}

}  // namespace
}  // namespace quorate::node
