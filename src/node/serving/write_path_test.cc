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

}  // namespace
}  // namespace quorate::node
