// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/checkpointed_messages.h"

#include <gtest/gtest.h>

namespace quorate::stream {
namespace {

using std::chrono::minutes;
using std::chrono::seconds;

class CheckpointedMessagesTest : public testing::Test {
 protected:
  // Simulates a job that reads once per second.
  void read_for(seconds time) {
    for (const auto end = now_ + time; now_ < end;) {
      now_ += seconds(1);
      messages_.record_read(now_);
    }
  }

  CheckpointedMessages messages_;
  CheckpointedMessages::Clock::time_point now_{minutes(1'000)};
};

TEST_F(CheckpointedMessagesTest, a_message_is_remembered_while_it_may_still_be_redelivered) {
  read_for(seconds(1));
  messages_.add("1-17", "1-17-2");
  read_for(seconds(119));
  messages_.evict_expired();
  EXPECT_TRUE(messages_.contains("1-17"));
  read_for(seconds(2));
  messages_.evict_expired();
  EXPECT_EQ(messages_.size(), 0u);
}

// All message leases expire while a job waits for its sink. The messages are redelivered when the
// job reads again.
TEST_F(CheckpointedMessagesTest,
       message_ids_kept_for_deduplication_do_not_expire_while_reads_pause) {
  read_for(seconds(1));
  messages_.add("1-17", "1-17-2");
  for (int wait = 0; wait < 3; ++wait) {
    now_ += minutes(5);
    messages_.evict_expired();
    EXPECT_TRUE(messages_.contains("1-17")) << wait;
    read_for(seconds(1));
  }
}

}  // namespace
}  // namespace quorate::stream
