// SPDX-License-Identifier: Apache-2.0
#include "node/storage/storage.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(ComponentTest, the_identity_is_durable_and_belongs_to_one_node) {
  Storage first(own_disk_, context_);
  ASSERT_TRUE(first.open_identity().ok());
  ASSERT_TRUE(first.set_suspects(std::vector{GroupId(2), GroupId(1)}, true).ok());
  Storage second(own_disk_, context_);
  ASSERT_TRUE(second.open_identity().ok());
  EXPECT_EQ(second.identity().suspect_groups, (std::vector{GroupId(1), GroupId(2)}));
  options_.id = NodeId(2);
  EXPECT_EQ(Storage(own_disk_, context_).open_identity().code(), Code::kInvalidArgument);
}

TEST_F(ComponentTest, a_later_storage_error_does_not_overwrite_the_first_one) {
  Storage storage(own_disk_, context_);
  storage.fail(Status(Code::kUnavailable, "first"));
  storage.fail(Status(Code::kUnavailable, "second"));
  EXPECT_EQ(storage.failure().message(), "first");
}

}  // namespace
}  // namespace quorate::node
