// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/keyspace_table.h"

#include <gtest/gtest.h>

namespace quorate::kv {
namespace {

class KeyspaceTableTest : public ::testing::Test {
 protected:
  static constexpr KeyspaceId kShop{7};
  Table table;
  EvictionState eviction;
  KeyspaceTable keyspaces{table, eviction};
};

TEST_F(KeyspaceTableTest, usage_counters_of_an_empty_unconfigured_keyspace_are_removed) {
  keyspaces.add_usage(kShop, {.keys = 2, .bytes = 30, .saved_bytes = 5, .expiring_keys = 1});
  keyspaces.add_usage(KeyspaceId(8), {.keys = 1, .bytes = 4});
  EXPECT_EQ(keyspaces.usage(kShop).saved_bytes, 5u);
  EXPECT_EQ(keyspaces.usage().bytes, 34u);
  keyspaces.add_usage(kShop, {.keys = -2, .bytes = -30, .saved_bytes = -5, .expiring_keys = -1});
  keyspaces.check_invariants({{KeyspaceId(8), {.keys = 1, .bytes = 4}}});
}

TEST_F(KeyspaceTableTest, a_quota_refuses_only_growth) {
  keyspaces.put(kShop, {.keys_max = 2, .bytes_max = 100});
  keyspaces.add_usage(kShop, {.keys = 2, .bytes = 90});
  EXPECT_TRUE(keyspaces.check_quota(kShop, 0, 10).ok());
  EXPECT_EQ(keyspaces.check_quota(kShop, 0, 11).code(), Code::kQuotaExceeded);
  EXPECT_EQ(keyspaces.check_quota(kShop, 1, 0).code(), Code::kQuotaExceeded);
  EXPECT_TRUE(keyspaces.check_quota(kShop, 1, 50, true).ok());
  keyspaces.add_usage(kShop, {.bytes = 50});
  EXPECT_TRUE(keyspaces.check_quota(kShop, 0, -1).ok());
  keyspaces.put(kShop, {});
  EXPECT_FALSE(keyspaces.has_any_quota());
}

TEST_F(KeyspaceTableTest, the_databases_share_the_quota_of_the_default_keyspace) {
  keyspaces.put({}, {.keys_max = 2});
  keyspaces.add_usage(kShop, {.keys = 5, .bytes = 5});
  keyspaces.add_usage(keyspace_of({}, 3), {.keys = 1, .bytes = 1});
  EXPECT_TRUE(keyspaces.check_quota(keyspace_of({}, 1), 1, 1).ok());
  keyspaces.add_usage({}, {.keys = 1, .bytes = 1});
  EXPECT_EQ(keyspaces.check_quota(keyspace_of({}, 1), 1, 1).code(), Code::kQuotaExceeded);
}

TEST_F(KeyspaceTableTest, lists_the_keyspaces_that_are_over_their_quota) {
  keyspaces.add_usage(kShop, {.keys = 2, .bytes = 2});
  keyspaces.put(kShop, {.keys_max = 1});
  EXPECT_EQ(keyspaces.over_quota_keyspaces(), std::set{kShop});
  keyspaces.add_usage(kShop, {.keys = -1, .bytes = -1});
  EXPECT_TRUE(keyspaces.over_quota_keyspaces().empty());
  keyspaces.add_usage(keyspace_of(kShop, 3), {.keys = 1, .bytes = 1});
  EXPECT_EQ(keyspaces.over_quota_keyspaces(), std::set{kShop});
  keyspaces.put(kShop, {});
  EXPECT_TRUE(keyspaces.over_quota_keyspaces().empty());
}

TEST_F(KeyspaceTableTest, an_evicting_keyspace_may_exceed_its_quota_but_a_single_value_may_not) {
  keyspaces.put(kShop, {.bytes_max = 100});
  keyspaces.add_usage(kShop, {.keys = 1, .bytes = 100});
  eviction.add_policy(kShop, "allkeys-lru");
  EXPECT_TRUE(keyspaces.check_quota(kShop, 1, 50).ok());
  EXPECT_EQ(keyspaces.check_quota(kShop, 1, 101).code(), Code::kQuotaExceeded);
}

TEST_F(KeyspaceTableTest, a_dropped_keyspace_refuses_writes_also_after_a_restore) {
  ASSERT_TRUE(keyspaces.restore(
      kShop,
      encode_keyspace_record({.drop_state = KeyspaceRecord::DropState::kRemovalInProgress})));
  EXPECT_EQ(keyspaces.check_quota(kShop, 0, 0).code(), Code::kNotFound);
  EXPECT_EQ(keyspaces.dropping_keyspaces(), std::vector{kShop});
  EXPECT_FALSE(keyspaces.restore(KeyspaceId(8), "x"));
  EXPECT_FALSE(keyspaces.restore_removed_bitmap(KeyspaceId(1'024), "x"));
  EXPECT_FALSE(keyspaces.restore_removed_bitmap(KeyspaceId(8), std::string(128, 'x')));
}

}  // namespace
}  // namespace quorate::kv
