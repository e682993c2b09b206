// SPDX-License-Identifier: Apache-2.0
#include "node/serving/timeouts.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

Instant at_second(int64_t second) { return Instant() + Duration::seconds(second); }

TEST(user_times, the_run_time_of_short_scripts_accumulates_and_later_expires) {
  TimePerUser times;
  for (uint32_t count = 0; count < 200; ++count) {
    EXPECT_FALSE(times.are_others_heavy(9, at_second(count / 50)));
    times.add(count % 3, Duration::millis(20), at_second(count / 50));
  }
  EXPECT_TRUE(times.are_others_heavy(9, at_second(10)));
  EXPECT_FALSE(times.are_others_heavy(9, at_second(12)));
}

TEST(user_times, a_user_with_many_short_scripts_stops_counting_as_expensive_soon_afterwards) {
  TimePerUser times;
  for (int count = 0; count < 45; ++count) {
    times.add(1, Duration::millis(300), at_second(count / 3));
  }
  EXPECT_TRUE(times.is_heavy(1, at_second(15)));
  EXPECT_FALSE(times.is_heavy(1, at_second(25)));
}

TEST(user_times, one_very_long_script_marks_its_user_as_expensive_for_a_minute) {
  TimePerUser times;
  for (uint32_t user = 0; user < 13; ++user) {
    times.add(user, Duration::seconds(5), at_second(5 * user));
    EXPECT_EQ(times.is_heavy(0, at_second(5 * user)), user < 12) << user;
  }
}

TEST(timeout_query, the_age_of_a_timed_out_request_is_independent_of_the_receiving_clock) {
  const std::string query = encode_timeout_query({at_second(1), true, 7}, at_second(11));
  const std::optional<TimedOutRequest> late = decode_timeout_query(query, at_second(100));
  ASSERT_TRUE(late.has_value());
  EXPECT_EQ(late->started_at, at_second(90));
  EXPECT_TRUE(late->may_be_self_inflicted);
  EXPECT_EQ(late->user, 7u);
  for (size_t size = 0; size < query.size(); ++size) {
    EXPECT_FALSE(decode_timeout_query(query.substr(0, size), at_second(100)).has_value());
  }
}

}  // namespace
}  // namespace quorate::node
