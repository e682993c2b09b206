// SPDX-License-Identifier: Apache-2.0
#include "node/serving/fair_queue.h"

#include <gtest/gtest.h>

#include <array>
#include <cstdlib>
#include <span>

namespace quorate::node {
namespace {

constexpr FairnessKey kAda = {.user = 1, .script = 10};
constexpr FairnessKey kAdasOtherScript = {.user = 1, .script = 11};
constexpr FairnessKey kBob = {.user = 2, .script = 20};

TEST(fair_queue, two_busy_users_get_equal_time_however_long_their_scripts_take) {
  FairQueue queue;
  // Time that a user has had alone is neither a debt nor a credit.
  for (int count = 0; count < 10'000; ++count) {
    queue.charge(kBob, Duration::millis(20));
  }
  Duration difference;
  for (int count = 0; count < 10'000; ++count) {
    const bool is_adas_turn = queue.rank_of(kAda) <= queue.rank_of(kBob);
    const Duration time = is_adas_turn ? Duration::seconds(5) : Duration::millis(20);
    queue.charge(is_adas_turn ? kAda : kBob, time);
    difference = is_adas_turn ? difference + time : difference - time;
    ASSERT_LE(std::abs(difference.millis()), 5'040);
  }
}

TEST(fair_queue, a_user_with_fast_scripts_is_scheduled_before_all_users_with_slow_ones) {
  FairQueue queue;
  const std::array<FairnessKey, 3> slow = {{{.user = 3}, {.user = 4}, {.user = 5}}};
  for (size_t turn = 0; turn < 30; ++turn) {
    queue.charge(slow[turn % slow.size()], Duration::seconds(5));
    queue.charge(kBob, Duration::millis(20));
    for (const FairnessKey other : std::span(slow).first(std::min(turn + 1, slow.size()))) {
      ASSERT_LT(queue.rank_of(kBob), queue.rank_of(other)) << turn;
    }
  }
}

TEST(fair_queue, one_slow_script_delays_its_user_by_little_more_than_its_duration) {
  FairQueue queue;
  queue.charge(kAda, Duration::seconds(3));
  Duration waited;
  for (; queue.rank_of(kBob) <= queue.rank_of(kAda); waited = waited + Duration::millis(20)) {
    queue.charge(kBob, Duration::millis(20));
  }
  EXPECT_LT(waited, Duration::millis(3'500));
}

TEST(fair_queue, a_slow_script_goes_behind_the_other_scripts_of_its_user) {
  FairQueue queue;
  queue.charge(kAda, Duration::millis(1));
  EXPECT_EQ(queue.rank_of(kAda), queue.rank_of(kAdasOtherScript));
  queue.charge(kAda, FairQueue::kSlowScriptThreshold);
  EXPECT_LT(queue.rank_of(kBob), queue.rank_of(kAdasOtherScript));
  EXPECT_LT(queue.rank_of(kAdasOtherScript), queue.rank_of(kAda));
  for (int millis = 0; millis <= 2 * FairQueue::kSlowScriptThreshold.millis(); ++millis) {
    queue.charge(kAdasOtherScript, Duration::millis(1));
  }
  EXPECT_EQ(queue.rank_of(kAda), queue.rank_of(kAdasOtherScript)) << "it must not starve";
}

TEST(fair_queue, a_full_usage_table_evicts_the_users_with_the_least_script_time_first) {
  FairQueue queue;
  queue.charge(kAda, Duration::seconds(5));
  queue.charge(kBob, Duration::millis(1));
  for (uint32_t user = 100; user < 1'000; ++user) {
    queue.charge({.user = user, .script = user}, Duration::millis(2));
  }
  EXPECT_EQ(queue.rank_of(kAda).user, Duration::millis(5'250));
  EXPECT_EQ(queue.rank_of(kBob).user, Duration());
}

}  // namespace
}  // namespace quorate::node
