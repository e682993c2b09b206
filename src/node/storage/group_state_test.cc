// SPDX-License-Identifier: Apache-2.0
#include "node/storage/group_state.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(ComponentTest, an_entry_that_cannot_be_read_does_not_count_as_applied) {
  GroupState state = new_state();
  EXPECT_TRUE(apply(state, next_entry(state, batch_of(put_of("k")))).ok());
  EXPECT_FALSE(apply(state, next_entry(state, "\xff")).ok());
  EXPECT_EQ(state.applied(), Index(1));
}

TEST_F(ComponentTest, a_state_machine_is_not_readable_while_it_is_being_restored) {
  GroupState state = new_state();
  EXPECT_NE(state.peek(state::ServiceId::kKv).machine, nullptr);
  state.set_rebuilding(true);
  EXPECT_EQ(state.peek(state::ServiceId::kKv).machine, nullptr);
}

}  // namespace
}  // namespace quorate::node
