// SPDX-License-Identifier: Apache-2.0
#include "node/storage/flush_wait_queue.h"

#include <gtest/gtest.h>

#include "base/time.h"

namespace quorate::node {
namespace {

TEST(flushes, a_flush_covers_only_what_was_added_before_it_began) {
  FlushWaitQueue flushes;
  std::vector<raft::Message> after(2);
  flushes.add({GroupId(1)}, after);
  EXPECT_TRUE(after.empty());
  flushes.begin(Instant());
  flushes.add({GroupId(2)});
  flushes.end();
  ASSERT_EQ(flushes.current_waiters().groups.size(), 1u);
  EXPECT_EQ(flushes.current_waiters().groups[0].message_count, 2u);
  flushes.clear();
  flushes.begin(Instant());
  ASSERT_EQ(flushes.current_waiters().groups.size(), 1u);
  EXPECT_EQ(flushes.current_waiters().groups[0].group, GroupId(2));
  EXPECT_TRUE(flushes.current_waiters().messages.empty());
  EXPECT_FALSE(flushes.has_waiters());
}

TEST(flushes, batches_stop_waiting_for_a_slow_flush_which_later_counts_as_hung) {
  FlushWaitQueue flushes;
  flushes.begin(Instant());
  flushes.add({GroupId(1)});
  const auto any = [](const FlushWaitQueue::WaitingGroup&) { return true; };
  EXPECT_TRUE(flushes.is_worth_waiting_for(Instant()));
  EXPECT_FALSE(flushes.is_worth_waiting_for(Instant() + FlushWaitQueue::kBatchingDelayMax));
  flushes.set_typical_flush_time(Duration::millis(2));
  EXPECT_EQ(flushes.batching_delay_left(Instant() + Duration::millis(1)), Duration::millis(3));
  flushes.set_typical_flush_time({});
  EXPECT_EQ(flushes.batching_delay_left(Instant()), FlushWaitQueue::kBatchingDelayMin);
  EXPECT_FALSE(flushes.is_hung_for(Instant() + FlushWaitQueue::kBatchingDelayMax, any));
  EXPECT_TRUE(flushes.is_hung_for(Instant() + FlushWaitQueue::kHungFlushTimeout, any));
}

TEST(flush_times, only_many_recent_slow_flushes_make_a_disk_slow) {
  FlushLatencies times;
  const Instant now = Instant() + Duration::seconds(1);
  for (size_t count = 0; count < FlushLatencies::kSamples; ++count) {
    EXPECT_EQ(times.median(now), Duration());
    times.add(Duration::millis(1), now);
  }
  for (size_t count = 0; count <= FlushLatencies::kSamples / 2; ++count) {
    EXPECT_EQ(times.median(now), Duration::millis(1));
    times.add(Duration::millis(100), now);
  }
  EXPECT_EQ(times.median(now), Duration::millis(100));
  EXPECT_EQ(times.median(now + FlushLatencies::kWindow * 2), Duration());
}

}  // namespace
}  // namespace quorate::node
