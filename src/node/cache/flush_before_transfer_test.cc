// SPDX-License-Identifier: Apache-2.0
// Tests of a leadership transfer while the leader has write-back values that are not saved yet.
#include <gtest/gtest.h>

#include "kv/machine/volatile_rules.h"
#include "node/cache/cache_protocol.h"
#include "node/one_node_test.h"

namespace quorate::node {
namespace {

class FlushBeforeTransferTest : public OneNode {
 protected:
  void SetUp() override {
    options_.volatile_rules = kv::volatile_rules({});
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [this] {
      return leads(kGroup) && node_->group(kGroup)->volatile_replica() != nullptr;
    }));
    buffer().backlogs[1].add("key", {}, Index(1), Stamp());
  }
  state::WriteBuffer& buffer() { return *node_->cache().write_buffers().back(); }
  Code transfer(bool is_stopping = false) {
    return node_->group(kGroup)->transfer_leadership(NodeId(2), is_stopping).code();
  }
};

TEST_F(FlushBeforeTransferTest, a_flush_that_times_out_unblocks_writes_and_is_retried_later) {
  EXPECT_EQ(transfer(), Code::kOk);
  run_for(Duration::seconds(1));
  EXPECT_TRUE(buffer().is_draining);
  run_for(Duration::seconds(2));
  EXPECT_FALSE(buffer().is_draining);
  EXPECT_EQ(transfer(), Code::kUnavailable);
  run_for(Duration::seconds(30));
  EXPECT_EQ(transfer(), Code::kOk);
  EXPECT_TRUE(buffer().is_draining);
}

TEST_F(FlushBeforeTransferTest, a_stopping_node_flushes_again_without_the_pause) {
  EXPECT_EQ(transfer(), Code::kOk);
  run_for(Duration::seconds(3));
  EXPECT_EQ(transfer(/*is_stopping=*/true), Code::kOk);
  EXPECT_TRUE(buffer().is_draining);
  buffer().backlogs.clear();
  run_for(Duration::millis(200));
  EXPECT_FALSE(buffer().is_draining);
}

}  // namespace
}  // namespace quorate::node
