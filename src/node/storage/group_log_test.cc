// SPDX-License-Identifier: Apache-2.0
#include "node/storage/group_log.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, committed_entries_are_read_back_from_the_wal_in_order) {
  GroupLog& log = group().log();
  const raft::Entry* const first = log.read_for_apply(Index(1), clock_->now());
  ASSERT_NE(first, nullptr);
  EXPECT_EQ(log.extract_entry(*first).kind, raft::EntryKind::kConfig);
  ASSERT_NE(log.find(Index(2)), nullptr);
  EXPECT_EQ(log.find(Index(2))->kind, raft::EntryKind::kNoop);
}

}  // namespace
}  // namespace quorate::node
