// SPDX-License-Identifier: Apache-2.0
#include "node/serving/batching_policy.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

constexpr Instant at_micros(int64_t micros) { return Instant::from_nanos(micros * 1000); }

// Runs a round with one member from `begin` to `end`, in microseconds.
void run_round(BatchingPolicy& rounds, int64_t begin, int64_t end) {
  rounds.begin_turn(at_micros(begin));
  const uint64_t round = rounds.join_round();
  rounds.begin_turn(at_micros(end));
  rounds.leave_round(round);
}

TEST(Rounds, raft_groups_that_propose_in_one_loop_iteration_share_a_group_commit) {
  BatchingPolicy rounds;
  rounds.begin_turn(at_micros(100));
  EXPECT_FALSE(rounds.should_hold());
  const uint64_t first = rounds.join_round();
  EXPECT_FALSE(rounds.should_hold()) << "the turn still gathers";
  EXPECT_EQ(rounds.join_round(), first);
  rounds.begin_turn(at_micros(150));
  EXPECT_TRUE(rounds.should_hold());
}

TEST(Rounds, the_next_group_commit_starts_one_loop_iteration_after_all_raft_groups_finish) {
  BatchingPolicy rounds;
  rounds.begin_turn(at_micros(100));
  const uint64_t round = rounds.join_round();
  (void)rounds.join_round();
  rounds.begin_turn(at_micros(300));
  rounds.leave_round(round);
  EXPECT_TRUE(rounds.should_hold());
  EXPECT_TRUE(rounds.will_hold_next_turn(at_micros(301)));
  rounds.leave_round(round);
  EXPECT_TRUE(rounds.should_hold()) << "groups that had their turn before could not take part";
  EXPECT_FALSE(rounds.will_hold_next_turn(at_micros(301)));
  rounds.begin_turn(at_micros(301));
  EXPECT_FALSE(rounds.should_hold());
  EXPECT_NE(rounds.join_round(), round);
}

TEST(Rounds, a_group_without_a_quorum_does_not_block_the_others_for_long) {
  BatchingPolicy rounds;
  rounds.begin_turn(at_micros(0));
  const uint64_t stuck = rounds.join_round();
  rounds.begin_turn(at_micros(999));
  EXPECT_TRUE(rounds.should_hold());
  rounds.begin_turn(at_micros(1000));
  EXPECT_FALSE(rounds.should_hold());
  const uint64_t next = rounds.join_round();
  EXPECT_NE(next, stuck);
  rounds.leave_round(stuck);  // this late departure must not end the next round
  rounds.begin_turn(at_micros(1100));
  EXPECT_TRUE(rounds.should_hold());
  rounds.leave_round(next);
  rounds.begin_turn(at_micros(1200));
  EXPECT_FALSE(rounds.should_hold());
}

TEST(Rounds, proposals_wait_for_a_group_commit_only_while_commits_are_fast) {
  BatchingPolicy rounds;
  int64_t now = 0;
  for (int i = 0; i < 20; ++i, now += 60'000) {
    run_round(rounds, now, now + 50'000);
  }
  rounds.begin_turn(at_micros(now));
  const uint64_t round = rounds.join_round();
  rounds.begin_turn(at_micros(now + 100));
  EXPECT_FALSE(rounds.should_hold());
  EXPECT_EQ(rounds.join_round(), 0u) << "one round at a time is measured";
  rounds.leave_round(round);
  for (int i = 0; i < 20; ++i, now += 1'000) {
    run_round(rounds, now + 1'000, now + 1'300);
  }
  rounds.begin_turn(at_micros(now + 1'000));
  (void)rounds.join_round();
  rounds.begin_turn(at_micros(now + 1'100));
  EXPECT_TRUE(rounds.should_hold());
}

}  // namespace
}  // namespace quorate::node
