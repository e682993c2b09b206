// SPDX-License-Identifier: Apache-2.0
#include "node/replica/turn_scheduler.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, a_callback_may_destroy_a_group_with_work_in_the_same_loop_iteration) {
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(GroupId(2)); }));
  propose(kGroup, [this](const Status&, std::string_view, const state::AnswerOrigin&) {
    node_->replicas().destroy(GroupId(2));
  });
  propose(GroupId(2), noted());
  run_for(Duration::millis(100));
  EXPECT_EQ(node_->group(GroupId(2)), nullptr);
  EXPECT_EQ(outcomes_, "-");
}

}  // namespace
}  // namespace quorate::node
