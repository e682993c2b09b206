// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/redis_rows.h"

#include <gtest/gtest.h>

#include <string>

#include "redis/messages.h"

namespace quorate::kv {
namespace {

class RedisRowsTest : public ::testing::Test {
 protected:
  void put(const std::string& key, std::string_view record = "") {
    rows.put(table.locate(key), record);
  }
  void fill(uint64_t id, int count) {
    for (int row = 0; row < count; ++row) {
      put(redis::rows_prefix(id) + std::to_string(row));
    }
  }
  static std::string meta_row_key(redis::MetaRowKind meta_rows, std::string_view name) {
    return redis::meta_rows_prefix(7) + static_cast<char>(meta_rows) + std::string(name);
  }

  Table table;
  ChangeSequencer sequencer;
  RedisRows rows{table, sequencer};
};

TEST_F(RedisRowsTest, a_small_collection_is_deleted_at_once_and_a_large_one_incrementally) {
  fill(1, 16);
  fill(2, 15 * 16);
  rows.drop_collection_rows({.id = 1});
  EXPECT_FALSE(rows.has_garbage());
  rows.drop_collection_rows({.id = 2});
  EXPECT_TRUE(rows.has_garbage());
  rows.check_invariants();
  EXPECT_EQ(rows.sweep(10), 10u);
  EXPECT_EQ(rows.sweep(10), 5u);  // four steps for rows, and the garbage record itself
  EXPECT_FALSE(rows.has_garbage());
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(RedisRowsTest, only_the_last_pop_of_a_connection_stays_unacknowledged) {
  const std::string first = std::string(16, 'c') + "1";
  const std::string later = std::string(16, 'c') + "2";
  rows.add_unacked_pop(
      {.deadline = Stamp::from_micros(10), .keyspace = {}, .pop_id = first, .command = "one"});
  rows.add_unacked_pop(
      {.deadline = Stamp::from_micros(20), .keyspace = {}, .pop_id = later, .command = "two"});
  EXPECT_TRUE(rows.expired_pop_ids(Stamp::from_micros(19)).empty());
  EXPECT_EQ(rows.expired_pop_ids(Stamp::from_micros(20)), std::vector<std::string_view>{later});
  std::string record;
  EXPECT_FALSE(rows.find_unacked_pop(first, record).has_value());
  const std::optional<RedisRows::UnackedPop> unacked = rows.find_unacked_pop(later, record);
  ASSERT_TRUE(unacked.has_value());
  EXPECT_EQ(unacked->command, "two");
  rows.remove_unacked_pop(*unacked);
  EXPECT_EQ(rows.next_pop_expiry(), Stamp::never());
}

TEST_F(RedisRowsTest, a_subscriber_is_tracked_until_it_unsubscribes) {
  const std::string key = meta_row_key(redis::MetaRowKind::kSubscriptions, "cnews12345678");
  const uint64_t listener = redis::subscriber_process_id_of(key);
  sequencer.begin_command(Stamp::from_micros(5));
  put(key);
  EXPECT_EQ(rows.subscribed_nodes().at(listener).subscribed_at, Stamp::from_micros(5));
  EXPECT_EQ(rows.unsubscribe(listener), 1u);
  EXPECT_TRUE(rows.subscribed_nodes().empty());
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(RedisRowsTest, eviction_follows_the_stored_policy_setting) {
  const std::string key =
      meta_row_key(redis::MetaRowKind::kSettings, redis::kEvictionPolicySetting);
  const EvictionState& eviction = rows.eviction();
  put(key, "volatile-lru");
  EXPECT_FALSE(eviction.may_evict(KeyspaceId(7), 0));
  EXPECT_TRUE(eviction.may_evict(KeyspaceId(7), 1));
  EXPECT_FALSE(eviction.may_evict(KeyspaceId(8), 1));
  put(key, "allkeys-lru");
  EXPECT_TRUE(eviction.may_evict(KeyspaceId(7), 0));
  eviction.record_access("k", Stamp() + Duration::millis(4));
  EXPECT_EQ(eviction.age_of("k", Stamp() + Duration::millis(44)), 10u);
  put(key, "noeviction");
  EXPECT_TRUE(eviction.policies().empty());
}

}  // namespace
}  // namespace quorate::kv
