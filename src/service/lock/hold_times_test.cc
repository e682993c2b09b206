// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include <string>
#include <variant>

#include "service/lock/state.h"

namespace quorate::service::lock {
namespace {

constexpr DomainId kHere;

TEST(lock_hold_times, locks_with_similar_names_share_their_hold_time_statistics) {
  HoldTimes times;
  for (int64_t at = 1; at <= 3; ++at) {
    times.add(kHere, "few:" + std::to_string(at), Duration::seconds(at));
  }
  EXPECT_EQ(times.percentiles(kHere, "few:1").p50, Duration::seconds(2));
  EXPECT_EQ(times.percentiles(kHere, "few:1").p99, Duration::seconds(3));
  for (int64_t at = 1; at <= 100; ++at) {
    times.add(kHere, "accounts/" + std::to_string(at), Duration::seconds(at));
  }
  times.add(kHere, "deploy", Duration::millis(7));
  EXPECT_EQ(times.percentiles(kHere, "accounts/new").p50, Duration::seconds(50));
  EXPECT_EQ(times.percentiles(kHere, "accounts/new").p99, Duration::seconds(99));
  EXPECT_EQ(times.percentiles(kHere, "deploy").p99, Duration::millis(7));
  EXPECT_EQ(times.percentiles(kHere, "accounts").p50, Duration());
  EXPECT_EQ(times.percentiles(DomainId(1), "deploy").p50, Duration());
}

TEST(lock_hold_times, only_the_newest_hold_times_and_name_patterns_are_kept) {
  HoldTimes times;
  times.add(kHere, "old", Duration::seconds(1));
  for (int at = 0; at < 1'000; ++at) {
    times.add(kHere, "busy", Duration::seconds(at < 800 ? 9 : 2));
    times.add(kHere, "job-" + std::to_string(at), Duration());
  }
  EXPECT_EQ(times.percentiles(kHere, "busy").p99, Duration::seconds(2));
  EXPECT_EQ(times.percentiles(kHere, "old").p50, Duration());
  EXPECT_EQ(times.percentiles(kHere, "job-0").p50, Duration());
  EXPECT_EQ(times.percentiles(kHere, "job-999").p50, Duration::millis(1));
}

TEST(lock_hold_times, info_reports_how_long_the_lock_was_held_before) {
  State state;
  const OwnerRef owner = {kHere, "a"};
  Stamp now = Stamp::from_millis(1'000);
  uint64_t index = 0;
  const auto apply = [&](const Command& command) {
    return state.apply(command, {now, Index(++index)});
  };
  const Acquire acquire = {
      .owner = owner, .items = {{.name = "x"}}, .lease = Duration::seconds(10)};
  (void)apply(acquire);
  now = now + Duration::seconds(5);
  (void)apply(Release{.owner = owner, .name = "x"});
  (void)apply(acquire);
  const Answer answer = state.query(Info{kHere, "x"}, now);
  EXPECT_EQ(std::get<LockDetails>(answer).hold_time_p50, Duration::seconds(5));
}

}  // namespace
}  // namespace quorate::service::lock
