// SPDX-License-Identifier: Apache-2.0
#include "redis/cursors.h"

#include <gtest/gtest.h>

namespace quorate::redis {
namespace {

TEST(scan_cursors, a_long_scan_displaces_only_its_own_used_cursors) {
  ScanCursors cursors(10'000);
  const uint64_t slow = cursors.create_cursor(1, "slow");
  uint64_t last = 0;
  for (size_t page = 0; page <= limits::kRespUsedCursorsMax; ++page) {
    last = cursors.create_cursor(1, "fast");
    ASSERT_EQ(cursors.use_cursor(last), "fast");
  }
  EXPECT_FALSE(cursors.use_cursor(slow + 1).has_value());
  EXPECT_EQ(cursors.use_cursor(last), "fast") << "a call can be repeated";
  EXPECT_EQ(cursors.use_cursor(slow), "slow");
}

TEST(scan_cursors, a_connection_that_abandons_many_scans_loses_its_own_cursors) {
  ScanCursors cursors(100'000);
  const uint64_t slow = cursors.create_cursor(1, "slow");
  for (int scan = 0; scan < 5'000; ++scan) {
    (void)cursors.create_cursor(2, "abandoned");
  }
  const uint64_t late = cursors.create_cursor(3, "late");
  EXPECT_FALSE(cursors.use_cursor(slow + 1).has_value());
  EXPECT_EQ(cursors.use_cursor(slow), "slow");
  EXPECT_EQ(cursors.use_cursor(late), "late");
}

}  // namespace
}  // namespace quorate::redis
