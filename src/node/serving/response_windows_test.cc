// SPDX-License-Identifier: Apache-2.0
#include "node/serving/response_windows.h"

#include <gtest/gtest.h>

#include "base/limits.h"

namespace quorate::node {
namespace {

class ResponseWindowsTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kWindow = ResponseWindows::kGroupWindowBytes;

  // Queues responses until the user's window is full, and returns their size.
  uint64_t fill(uint32_t user) {
    WaitingRead read;
    read.origin_node = NodeId(2);
    read.user = user;
    uint64_t bytes = 0;
    for (; !windows_.is_full(read, link_) && bytes < 100 * kWindow; bytes += kWindow / 4) {
      windows_.add(read, link_, kWindow / 4);
      link_ = {link_.total + kWindow / 4, link_.queued + kWindow / 4};
    }
    return bytes;
  }

  ResponseWindows windows_{kWindow};
  ResponseWindows::LinkProgress link_ = {0, 0};
};

TEST_F(ResponseWindowsTest, response_backpressure_on_a_congested_link_is_applied_per_user) {
  const uint64_t first = fill(1);
  EXPECT_LT(first, 2 * kWindow);
  EXPECT_EQ(fill(2), kWindow);
  link_.queued -= first - 1;
  EXPECT_EQ(fill(1), 0u);
  link_.queued -= 1;  // the link is still congested
  EXPECT_EQ(fill(1), kWindow);
  EXPECT_EQ(fill(2), 0u);
}

TEST_F(ResponseWindowsTest, many_users_together_do_not_overflow_the_link) {
  for (uint32_t user = 0; user < 100; ++user) {
    fill(user);
  }
  EXPECT_EQ(link_.queued, limits::kPeerQueueBytesMax / 2);
}

}  // namespace
}  // namespace quorate::node
