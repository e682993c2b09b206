// SPDX-License-Identifier: Apache-2.0
// Tests of the separate limit on learners: every node of a cluster may be a meta group learner.
#include <gtest/gtest.h>

#include "base/codec.h"
#include "base/limits.h"
#include "raft/config_change.h"

namespace quorate::raft {
namespace {

TEST(learners, the_number_of_learners_is_limited_to_the_maximum_cluster_size) {
  Config config;
  config.voters = {NodeId(1)};
  for (uint32_t node = 2; node <= limits::kNodesMax + 1; ++node) {
    const ConfigChange one{{{ChangeKind::kAddLearner, NodeId(node)}}, false};
    const Result<Config> next = apply_change(config, one);
    ASSERT_TRUE(next.ok()) << node;
    config = *next;
  }
  std::string bytes;
  Writer writer(bytes);
  encode(config, writer);
  Reader reader(bytes);
  EXPECT_EQ(decode_config(reader), config);
  EXPECT_TRUE(reader.done());
  const ConfigChange more{{{ChangeKind::kAddLearner, NodeId(1'000)}}, false};
  EXPECT_EQ(apply_change(config, more).status().code(), Code::kTooLarge);
}

}  // namespace
}  // namespace quorate::raft
