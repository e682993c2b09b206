// SPDX-License-Identifier: Apache-2.0
#include "node/requests.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, a_command_for_a_group_without_a_leader_waits_until_its_deadline) {
  node_->replicas().destroy(kGroup);
  propose(kGroup, noted(), Duration::millis(200));
  run_for(Duration::millis(100));
  EXPECT_FALSE(node_->requests().is_idle());
  EXPECT_EQ(node_->counters().forwarded, 1u);
  run_for(Duration::millis(200));
  EXPECT_EQ(outcomes_, "-");
  EXPECT_TRUE(node_->requests().is_idle());
}

}  // namespace
}  // namespace quorate::node
