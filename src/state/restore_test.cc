// SPDX-License-Identifier: Apache-2.0
// Tests the restore of a group's image through its log.
#include "state/restore.h"

#include <gtest/gtest.h>

#include "state/append_log_machine_test.h"

namespace quorate::state {
namespace {

class GroupRestoreTest : public ::testing::Test {
 protected:
  using Kind = RestoreStep::Kind;

  GroupRestoreTest() {
    for (const char* const word : {"a", "b", "c"}) {
      source_.word(word);
    }
    image_ = image_of(source_.machine, 100);
  }
  std::string step(const RestoreStep& step) {
    return target_.apply({.service = ServiceId::kNode, .body = encode(step)});
  }
  std::string load(size_t begin, size_t end) {
    return step({.kind = Kind::kLoad,
                 .id = 7,
                 .offset = begin,
                 .is_last = end >= image_.size(),
                 .bytes = std::string_view(image_).substr(begin, end - begin)});
  }

  Group source_;
  Group target_;
  std::string image_;
};

TEST_F(GroupRestoreTest, the_old_state_serves_until_the_commit_and_every_step_may_be_repeated) {
  for (int round = 0; round < 2; ++round) {
    EXPECT_EQ(step({Kind::kBegin, 7}), "");
    EXPECT_EQ(load(0, 10), "");
    EXPECT_EQ(load(10, SIZE_MAX), "");
  }
  EXPECT_TRUE(target_.machine.is_staging());
  EXPECT_EQ(target_.word("old"), "1:old");
  const std::unique_ptr<SnapshotSource> running = target_.machine.freeze();
  EXPECT_EQ(step({Kind::kCommit, 7}), "");
  EXPECT_EQ(target_.word("new"), "4:new");
  EXPECT_EQ(step({Kind::kCommit, 7}), "");
  EXPECT_EQ(step({Kind::kBegin, 7}), "");
  EXPECT_FALSE(target_.machine.is_staging());
  EXPECT_EQ(target_.word("newer"), "5:newer");
  for (std::string older; running->next(100, older);) {  // it still reads the replaced machine
  }
}

TEST_F(GroupRestoreTest, the_minimum_fencing_token_set_by_a_restore_survives_a_snapshot) {
  step({Kind::kBegin, 7});
  load(0, SIZE_MAX);
  step({Kind::kCommit, 7});
  Group replica;
  Prng prng(1);
  ASSERT_TRUE(restore(replica.machine, image_of(target_.machine, 100), prng).ok());
  const ApplyContext context =
      replica.machine.sessions().predicted_context({target_.now, Index(1)});
  EXPECT_EQ(context.token_floor, static_cast<uint64_t>(target_.now.micros()));
  EXPECT_EQ(context.index.value(), context.token_floor + 1);
}

TEST_F(GroupRestoreTest, restoring_only_users_keeps_the_data_and_raises_the_minimum_fencing_token) {
  target_.word("old");
  step({.kind = Kind::kBegin, .id = 7, .only_users = true});
  load(0, SIZE_MAX);
  EXPECT_EQ(step({Kind::kCommit, 7}), "");
  EXPECT_EQ(target_.word("new"), "2:new");
  EXPECT_GT(target_.machine.sessions().predicted_context({target_.now, Index(1)}).token_floor, 0u);
}

TEST_F(GroupRestoreTest, a_snapshot_with_a_gap_or_a_changed_byte_is_never_committed) {
  step({Kind::kBegin, 7});
  EXPECT_TRUE(contains(load(10, 20), "out of order"));
  step({Kind::kBegin, 7});
  load(0, 10);
  EXPECT_TRUE(contains(step({Kind::kCommit, 7}), "incomplete"));
  for (size_t at = 0; at < image_.size(); ++at) {
    image_[at] ^= 1;
    step({Kind::kBegin, 7});
    EXPECT_NE(load(0, SIZE_MAX), "") << at;
    EXPECT_NE(step({Kind::kCommit, 7}), "") << at;
    image_[at] ^= 1;
  }
  EXPECT_EQ(target_.word("old"), "1:old");
}

TEST_F(GroupRestoreTest, an_abandoned_restore_is_cancelled_or_replaced) {
  step({Kind::kBegin, 7});
  step({Kind::kBegin, 8});
  EXPECT_TRUE(contains(load(0, 10), "replaced"));
  EXPECT_EQ(target_.machine.next_due(), target_.now + kRestoreTimeout);
  target_.now = target_.now + kRestoreTimeout;
  target_.run_due();
  EXPECT_FALSE(target_.machine.is_staging());
}

}  // namespace
}  // namespace quorate::state
