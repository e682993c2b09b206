// SPDX-License-Identifier: Apache-2.0
#include "node/serving/read_path.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, an_eventual_read_is_served_at_once_and_a_read_index_read_later) {
  const auto read = [this] {
    return WaitingRead{state::ServiceId::kKv, state::encode_ready_query({}), noted(), clock_->now(),
                       Instant::never()};
  };
  group().read_path().queue_for_read_index(read());
  group().read_path().add(read(), {state::Consistency::kEventual, {}});
  EXPECT_EQ(outcomes_, "+");
  group().wake(clock_->now());
  run_for(Duration::millis(100));
  EXPECT_EQ(outcomes_, "++");
}

}  // namespace
}  // namespace quorate::node
