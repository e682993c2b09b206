// SPDX-License-Identifier: Apache-2.0
#include "node/replica/group.h"

#include <gtest/gtest.h>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::node {
namespace {

using Verdict = StateCheck::Verdict;

StateMark mark(uint64_t applied, uint64_t digest) {
  return {Term(3), Index(applied), Index(applied), digest};
}

TEST(state_check, a_mark_survives_the_codec_and_no_bytes_do_harm) {
  const StateMark sent{Term(3), Index(300), Index(299), 0x123456789abcdef0};
  const std::string bytes = encode(sent);
  StateMark got;
  ASSERT_TRUE(decode(bytes, got));
  EXPECT_EQ(encode(got), bytes);
  Prng prng(testing::seed(1));
  for (int i = 0; i < 2'000; ++i) {
    std::string other = bytes.substr(0, prng.below(bytes.size()));
    EXPECT_FALSE(decode(other, got));
    other.resize(prng.below(40), static_cast<char>(prng.below(256)));
    (void)decode(other, got);
  }
}

TEST(state_check, a_leader_speaks_when_something_was_applied_and_a_few_times_to_who_is_new) {
  StateCheck check{Index()};
  const auto said = [&check](Index applied) {
    int times = 0;
    for (int second = 0; second < 20; ++second) {
      times += check.is_due(applied) ? 1 : 0;
    }
    return times;
  };
  EXPECT_EQ(said(Index()), 0);
  EXPECT_EQ(said(Index(7)), 6);
  EXPECT_EQ(said(Index(7)), 0);
  EXPECT_EQ(said(Index(8)), 1);
  check.repeat();
  EXPECT_EQ(said(Index(8)), 5);
}

TEST(state_check, who_was_never_equal_has_another_history_and_who_was_has_a_fault) {
  StateCheck check{Index(4)};
  EXPECT_FALSE(check.waits_for(Index(5)));
  ASSERT_TRUE(check.expect(mark(5, 55)));
  EXPECT_FALSE(check.waits_for(Index(4)));
  ASSERT_TRUE(check.waits_for(Index(5)));
  EXPECT_EQ(check.judge(54), Verdict::kOtherHistory);
  EXPECT_FALSE(check.waits_for(Index(5)));
  ASSERT_TRUE(check.expect(mark(6, 66)));
  EXPECT_EQ(check.judge(66), Verdict::kEqual);
  ASSERT_TRUE(check.expect(mark(7, 77)));
  EXPECT_EQ(check.judge(70), Verdict::kMismatch);
}

TEST(state_check, a_leader_whose_log_ends_before_what_is_committed_here_has_lost_it) {
  StateCheck check{Index(4)};
  EXPECT_FALSE(check.expect(mark(3, 33)));
  EXPECT_TRUE(check.expect(mark(4, 44)));
}

}  // namespace
}  // namespace quorate::node
