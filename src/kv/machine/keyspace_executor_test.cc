// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/keyspace_executor.h"

#include <gtest/gtest.h>

#include "kv/machine/component_test.h"

namespace quorate::kv {
namespace {

class KeyspaceExecutorTest : public KvComponentTest {
 protected:
  template <class V>
  uint64_t steps_of(const V& command) {
    const Answer answer = commands.run(command, next());
    commands.check_invariants();
    return std::get<AdminResult>(answer).steps;
  }

  KeyspaceExecutor commands{keys, sequencer, rows, keyspaces, indexes};
};

TEST_F(KeyspaceExecutorTest, quota_and_compression_settings_are_versioned_independently) {
  EXPECT_EQ(steps_of(SetKeyspace{.keyspace = kShop, .revision = 5, .keys_max = 9}), 1u);
  EXPECT_EQ(steps_of(SetKeyspace{.keyspace = kShop, .revision = 4, .keys_max = 1}), 0u);
  EXPECT_EQ(steps_of(SetCompression{.keyspace = kShop, .revision = 3, .threshold_bytes = 64}), 1u);
  EXPECT_EQ(keyspaces.record(kShop).keys_max, 9u);
  EXPECT_EQ(keyspaces.record(kShop).compress_above, 64u);
}

TEST_F(KeyspaceExecutorTest, a_dropped_keyspace_is_deleted_incrementally_but_keeps_its_record) {
  EXPECT_EQ(steps_of(CreateIndex{.keyspace = kShop, .index = "n", .path = "n"}), 1u);
  EXPECT_FALSE(commands.has_work());
  set("a", R"({"n":1})", second(200));
  EXPECT_EQ(steps_of(DropKeyspace{kShop}), 1u);
  EXPECT_EQ(refusal_of(commands.run(SetKeyspace{kShop, 1}, next())), Code::kNotFound);
  // The steps remove the key, the index entry, the index definition and the keyspace's record.
  for (int step = 0; step < 4; ++step) {
    EXPECT_TRUE(commands.has_work());
    EXPECT_EQ(steps_of(Cleanup{1}), 1u);
    keys.check_invariants();
  }
  EXPECT_FALSE(commands.has_work());
  EXPECT_EQ(table.size(), 1u);
  EXPECT_EQ(keyspaces.record(kShop).drop_state, KeyspaceRecord::DropState::kRemoved);
}

TEST_F(KeyspaceExecutorTest, removed_keyspaces_share_one_record_from_format_level_3_on) {
  const auto drop = [this](uint32_t first, uint32_t end) {
    for (uint32_t id = first; id < end; ++id) {
      EXPECT_EQ(steps_of(SetKeyspace{.keyspace = KeyspaceId(id), .revision = 1, .keys_max = 9}),
                1u);
      EXPECT_EQ(steps_of(DropKeyspace{KeyspaceId(id)}), 1u);
      EXPECT_EQ(steps_of(Cleanup{1}), 1u);
    }
  };
  context.level = 2;
  drop(1, 4);
  EXPECT_EQ(table.size(), 3u);
  context.level = 3;
  drop(1'000, 1'100);
  EXPECT_EQ(table.size(), 5u);
  for (const bool is_restored : {false, true}) {
    SCOPED_TRACE(is_restored);
    for (uint32_t id = 1; id < 3'000; ++id) {
      const bool is_dropped = id < 4 || (id >= 1'000 && id < 1'100);
      EXPECT_EQ(keyspaces.check_quota(keyspace_of(KeyspaceId(id), id % 2), 1, 1).ok(), !is_dropped);
    }
    EXPECT_EQ(steps_of(DropKeyspace{KeyspaceId(1'024)}), 0u);
    keys.clear();
    for (Table::Cursor at = table.first(); at.valid(); at.next()) {
      EXPECT_TRUE(keys.update_derived_state(at.key(), at.record(), 1));
    }
  }
}

TEST_F(KeyspaceExecutorTest, dropping_a_keyspace_deletes_only_its_own_redis_databases) {
  const KeyspaceId own = keyspace_of(kShop, 15);
  const KeyspaceId neighbour = keyspace_of(kShop + 1, 1);
  for (const KeyspaceId database : {own, neighbour}) {
    KeyHandle handle(database, "a");
    keys.find(handle, next().at);
    keys.write(handle, R"({"n":1})", Stamp::never());
  }
  EXPECT_EQ(keyspaces.quota_usage(kShop).keys, 1);
  EXPECT_EQ(steps_of(CreateIndex{.keyspace = own, .index = "n", .path = "n"}), 1u);
  EXPECT_EQ(steps_of(DropKeyspace{kShop}), 1u);
  EXPECT_EQ(keyspaces.check_not_dropped(own).code(), Code::kNotFound);
  while (commands.has_work()) {
    EXPECT_EQ(steps_of(Cleanup{1}), 1u);
    keys.check_invariants();
  }
  EXPECT_EQ(table.size(), 2u);
  EXPECT_EQ(keyspaces.usage(neighbour).keys, 1u);
}

TEST(KvDatabases, each_database_has_its_own_id_and_only_the_rights_of_its_keyspace) {
  const auto service = static_cast<uint8_t>(ServiceId::kKv);
  for (const uint32_t number : {0u, 1u, 7u, kRealKeyspaceIdMax}) {
    const Caller owner("owner", {{service, false, number, "", rights::kAll}});
    const Caller other("other", {{service, false, number + 1, "", rights::kAll}});
    for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
      const KeyspaceId id = keyspace_of(KeyspaceId(number), db);
      EXPECT_EQ(parent_keyspace(id), KeyspaceId(number));
      EXPECT_EQ(db_of(id), db);
      EXPECT_TRUE(owner.is_allowed(rights::kRead, {service, id.value()}, "k"));
      EXPECT_FALSE(other.is_allowed(rights::kRead, {service, id.value()}, "k"));
    }
  }
}

TEST_F(KeyspaceExecutorTest, an_unfinished_index_build_is_found_and_resumed) {
  set("a", "1");
  ASSERT_TRUE(*indexes.create({.keyspace = kShop, .index = "n", .path = "n"}, true));
  commands.recompute_pending_work();
  EXPECT_TRUE(commands.has_work());
  EXPECT_EQ(steps_of(Cleanup{10}), 1u);
  EXPECT_FALSE(commands.has_work());
}

}  // namespace
}  // namespace quorate::kv
