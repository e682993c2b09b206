// SPDX-License-Identifier: Apache-2.0
#include "os/inline_sync_policy.h"

#include <gtest/gtest.h>

namespace quorate::os {
namespace {

TEST(SyncPace, the_event_loop_syncs_inline_only_for_small_writes_on_a_fast_disk) {
  InlineSyncPolicy pace;
  const Duration fast = InlineSyncPolicy::kFastSyncTimeMax;
  const Duration slow = fast + Duration::nanos(1);
  for (int i = 0; i < InlineSyncPolicy::kInlineScoreMin; ++i) {
    EXPECT_FALSE(pace.may_block(1)) << "not known well enough after " << i;
    pace.record_sync_time(fast);
  }
  EXPECT_TRUE(pace.may_block(InlineSyncPolicy::kSmallBytesMax));
  EXPECT_FALSE(pace.may_block(InlineSyncPolicy::kSmallBytesMax + 1));
  pace.record_sync_time(slow);
  EXPECT_FALSE(pace.may_block(1)) << "there was no more trust than needed";
}

TEST(SyncPace, inline_syncs_tolerate_rare_slow_syncs_but_stop_after_a_disk_stall) {
  InlineSyncPolicy pace;
  const Duration fast = InlineSyncPolicy::kFastSyncTimeMax;
  const Duration slow = fast + Duration::nanos(1);
  for (int i = 0; i < 500; ++i) {
    pace.record_sync_time(i > 100 && i % 16 == 0 ? slow : fast);
    EXPECT_TRUE(i < InlineSyncPolicy::kInlineScoreMin || pace.may_block(1)) << i;
  }
  pace.record_sync_time(Duration::millis(20));
  for (int i = 0; i < 20'000; ++i) {
    ASSERT_FALSE(pace.may_block(1)) << "fast syncs since the stall: " << i;
    pace.record_sync_time(fast);
  }
  EXPECT_TRUE(pace.may_block(1));
  for (int i = 0; i < 100; ++i) {
    pace.record_sync_time(i % 4 == 0 ? slow : fast);
  }
  EXPECT_FALSE(pace.may_block(1)) << "one of four is slow";
}

}  // namespace
}  // namespace quorate::os
