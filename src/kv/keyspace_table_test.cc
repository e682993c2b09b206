// SPDX-License-Identifier: Apache-2.0
#include "kv/keyspace_table.h"

#include <gtest/gtest.h>

namespace quorate::kv {
namespace {

class KeyspaceTableTest : public ::testing::Test {
 protected:
  static constexpr KeyspaceId kShop{7};
  Table table;
  EvictionState eviction;
  KeyspaceTable spaces{table, eviction};
};

TEST_F(KeyspaceTableTest, usage_counters_of_an_empty_unconfigured_keyspace_are_removed) {
  spaces.count(kShop, {.keys = 2, .bytes = 30, .saved = 5, .expiring = 1});
  spaces.count(KeyspaceId(8), {.keys = 1, .bytes = 4});
  EXPECT_EQ(spaces.usage(kShop).saved_bytes, 5u);
  EXPECT_EQ(spaces.usage().bytes, 34u);
  spaces.count(kShop, {.keys = -2, .bytes = -30, .saved = -5, .expiring = -1});
  spaces.check_invariants({{KeyspaceId(8), {.keys = 1, .bytes = 4}}});
}

TEST_F(KeyspaceTableTest, a_quota_refuses_only_growth) {
  spaces.put(kShop, {.keys_max = 2, .bytes_max = 100});
  spaces.count(kShop, {.keys = 2, .bytes = 90});
  EXPECT_TRUE(spaces.check_room(kShop, 0, 10).ok());
  EXPECT_EQ(spaces.check_room(kShop, 0, 11).code(), Code::kQuotaExceeded);
  EXPECT_EQ(spaces.check_room(kShop, 1, 0).code(), Code::kQuotaExceeded);
  EXPECT_TRUE(spaces.check_room(kShop, 1, 50, true).ok());
  spaces.count(kShop, {.bytes = 50});
  EXPECT_TRUE(spaces.check_room(kShop, 0, -1).ok());
  spaces.put(kShop, {});
  EXPECT_FALSE(spaces.has_any_quota());
}

TEST_F(KeyspaceTableTest, the_databases_share_the_quota_of_the_default_keyspace) {
  spaces.put({}, {.keys_max = 2});
  spaces.count(kShop, {.keys = 5, .bytes = 5});
  spaces.count(keyspace_of({}, 3), {.keys = 1, .bytes = 1});
  EXPECT_TRUE(spaces.check_room(keyspace_of({}, 1), 1, 1).ok());
  spaces.count({}, {.keys = 1, .bytes = 1});
  EXPECT_EQ(spaces.check_room(keyspace_of({}, 1), 1, 1).code(), Code::kQuotaExceeded);
}

TEST_F(KeyspaceTableTest, an_evicting_keyspace_may_exceed_its_quota_but_a_single_value_may_not) {
  spaces.put(kShop, {.bytes_max = 100});
  spaces.count(kShop, {.keys = 1, .bytes = 100});
  eviction.add_policy(kShop, "allkeys-lru");
  EXPECT_TRUE(spaces.check_room(kShop, 1, 50).ok());
  EXPECT_EQ(spaces.check_room(kShop, 1, 101).code(), Code::kQuotaExceeded);
}

TEST_F(KeyspaceTableTest, a_dropped_keyspace_refuses_writes_also_after_a_restore) {
  ASSERT_TRUE(
      spaces.restore(kShop, encode_space({.drop_state = KeyspaceRecord::DropState::kIsRemoved})));
  EXPECT_EQ(spaces.check_room(kShop, 0, 0).code(), Code::kNotFound);
  EXPECT_EQ(spaces.being_removed(), std::vector{kShop});
  EXPECT_FALSE(spaces.restore(KeyspaceId(8), "x"));
}

}  // namespace
}  // namespace quorate::kv
