// SPDX-License-Identifier: Apache-2.0
#include "server/console/sampler.h"

#include <gtest/gtest.h>

namespace quorate::server {
namespace {

Instant at(int64_t seconds) { return Instant() + Duration::seconds(seconds); }

TEST(lag_watch, a_follower_that_lacks_only_the_newest_entries_is_not_lagging) {
  LagMonitor watch;
  for (int64_t second = 1; second < 5; ++second) {
    watch.begin_poll(at(second));
    watch.observe(GroupId(1), NodeId(2), Index(100 * second - 1), Index(100 * second));
    EXPECT_EQ(watch.max_lag(), Duration());
  }
}

TEST(lag_watch, a_follower_lags_until_it_has_the_entries_that_it_lacked) {
  LagMonitor watch;
  const auto observe = [&](int64_t second, uint64_t match, uint64_t last) {
    watch.begin_poll(at(second));
    watch.observe(GroupId(1), NodeId(2), Index(match), Index(last));
    watch.observe(GroupId(1), NodeId(3), Index(last), Index(last));
    return watch.max_lag();
  };
  EXPECT_EQ(observe(1, 10, 20), Duration());
  EXPECT_EQ(observe(2, 15, 30), Duration::seconds(1)) << "entry 20 is not there yet";
  EXPECT_EQ(observe(4, 19, 40), Duration::seconds(3));
  EXPECT_EQ(observe(5, 25, 50), Duration()) << "20 has come; from now on 50 is waited for";
  EXPECT_EQ(observe(7, 49, 60), Duration::seconds(2));
  EXPECT_EQ(observe(8, 60, 60), Duration());
}

TEST(lag_watch, a_follower_that_is_no_longer_observed_is_forgotten) {
  LagMonitor watch;
  watch.begin_poll(at(1));
  watch.observe(GroupId(1), NodeId(2), Index(1), Index(9));
  watch.begin_poll(at(2));
  watch.begin_poll(at(9));
  watch.observe(GroupId(1), NodeId(2), Index(1), Index(9));
  EXPECT_EQ(watch.max_lag(), Duration());
}

}  // namespace
}  // namespace quorate::server
