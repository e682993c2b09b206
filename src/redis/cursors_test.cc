// SPDX-License-Identifier: Apache-2.0
#include "redis/cursors.h"

#include <gtest/gtest.h>

namespace quorate::redis {
namespace {

TEST(scan_cursors, a_long_scan_displaces_only_its_own_used_cursors) {
  ScanCursors cursors(10'000);
  const uint64_t slow = cursors.remember(1, "slow");
  uint64_t last = 0;
  for (size_t page = 0; page <= limits::kRespUsedCursorsMax; ++page) {
    last = cursors.remember(1, "fast");
    ASSERT_EQ(cursors.find(last), "fast");
  }
  EXPECT_FALSE(cursors.find(slow + 1).has_value());
  EXPECT_EQ(cursors.find(last), "fast") << "a call can be repeated";
  EXPECT_EQ(cursors.find(slow), "slow");
}

TEST(scan_cursors, a_connection_that_abandons_many_scans_loses_its_own_cursors) {
  ScanCursors cursors(100'000);
  const uint64_t slow = cursors.remember(1, "slow");
  for (int scan = 0; scan < 5'000; ++scan) {
    (void)cursors.remember(2, "abandoned");
  }
  const uint64_t late = cursors.remember(3, "late");
  EXPECT_FALSE(cursors.find(slow + 1).has_value());
  EXPECT_EQ(cursors.find(slow), "slow");
  EXPECT_EQ(cursors.find(late), "late");
}

}  // namespace
}  // namespace quorate::redis
