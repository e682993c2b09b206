// SPDX-License-Identifier: Apache-2.0
#include "node/replica/replicas.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, a_recreated_replica_is_a_new_instance_and_is_flagged_for_possible_data_loss) {
  Replicas& replicas = node_->replicas();
  const uint64_t birth = 2;  // the replica of group 0 was created first
  ASSERT_EQ(replicas.find(kGroup, birth), &group());
  replicas.destroy(kGroup);
  replicas.create(kGroup);
  EXPECT_EQ(replicas.find(kGroup, birth), nullptr);
  EXPECT_TRUE(group().raft().is_suspect());
  EXPECT_TRUE(replicas.leaderless().contains(kGroup));
}

}  // namespace
}  // namespace quorate::node
