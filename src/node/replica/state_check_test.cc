// SPDX-License-Identifier: Apache-2.0
#include "node/replica/group.h"

#include <gtest/gtest.h>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::node {
namespace {

using Verdict = DivergenceCheck::Verdict;

StateDigest mark(uint64_t applied, uint64_t digest) {
  return {Term(3), Index(applied), Index(applied), digest};
}

TEST(state_check, a_digest_message_round_trips_and_arbitrary_bytes_are_handled_safely) {
  const StateDigest sent{Term(3), Index(300), Index(299), 0x123456789abcdef0};
  const std::string bytes = encode(sent);
  StateDigest got;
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

TEST(state_check, a_leader_sends_its_digest_after_new_entries_and_repeats_it_for_new_peers) {
  DivergenceCheck check{Index()};
  const auto digest_at = [&check](Index applied) {
    int times = 0;
    for (int second = 0; second < 20; ++second) {
      times += check.is_due(applied) ? 1 : 0;
    }
    return times;
  };
  EXPECT_EQ(digest_at(Index()), 0);
  EXPECT_EQ(digest_at(Index(7)), 6);
  EXPECT_EQ(digest_at(Index(7)), 0);
  EXPECT_EQ(digest_at(Index(8)), 1);
  check.request_resend();
  EXPECT_EQ(digest_at(Index(8)), 5);
}

TEST(state_check, a_wrong_state_digest_means_a_diverged_log_unless_an_earlier_digest_matched) {
  DivergenceCheck check{Index(4)};
  EXPECT_FALSE(check.waits_for(Index(5)));
  ASSERT_TRUE(check.expect(mark(5, 55)));
  EXPECT_FALSE(check.waits_for(Index(4)));
  ASSERT_TRUE(check.waits_for(Index(5)));
  EXPECT_EQ(check.compare(54), Verdict::kDifferentHistory);
  EXPECT_FALSE(check.waits_for(Index(5)));
  ASSERT_TRUE(check.expect(mark(6, 66)));
  EXPECT_EQ(check.compare(66), Verdict::kEqual);
  ASSERT_TRUE(check.expect(mark(7, 77)));
  EXPECT_EQ(check.compare(70), Verdict::kMismatch);
}

TEST(state_check, a_leader_whose_log_ends_before_the_local_commit_index_has_lost_entries) {
  DivergenceCheck check{Index(4)};
  EXPECT_FALSE(check.expect(mark(3, 33)));
  EXPECT_TRUE(check.expect(mark(4, 44)));
}

}  // namespace
}  // namespace quorate::node
