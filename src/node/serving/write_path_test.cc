// SPDX-License-Identifier: Apache-2.0
#include "node/serving/write_path.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, the_commands_of_one_loop_iteration_share_a_log_entry) {
  const Index before = group().applied();
  propose(kGroup, noted());
  propose(kGroup, noted());
  EXPECT_EQ(group().write_path().pending(), 2u);
  run_for(Duration::millis(100));
  EXPECT_EQ(outcomes_, "++");
  EXPECT_EQ(group().applied(), before.next());
}

TEST_F(OneLeader, a_backlog_of_commands_is_proposed_over_many_loop_iterations) {
  std::string body;
  kv::encode(kv::Put{.key = "k", .value = std::string(600'000, 'v')}, body);
  for (int count = 0; count < 12; ++count) {
    node_->propose({kGroup, state::ServiceId::kKv, {}, 0, body, Duration::seconds(5)}, noted());
  }
  const Index before = group().raft().last_index();
  group().process_pending(world_.now());
  EXPECT_LE(group().raft().last_index(), before + 2);
  run_for(Duration::seconds(1));
  EXPECT_EQ(outcomes_, std::string(12, '+'));
}

}  // namespace
}  // namespace quorate::node
