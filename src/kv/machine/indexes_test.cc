// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/indexes.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::kv {
namespace {

class KvIndexes : public ::testing::Test {
 protected:
  static constexpr KeyspaceId kShop{7};

  void TearDown() override { indexes.check_invariants(kShop); }
  // Writes a key as KeyStore::write() does.
  void set(std::string_view key, std::string_view value, Stamp expires = Stamp::never()) {
    const TableKey table_key(kShop, RecordKind::kKey, key);
    (void)indexes.plan_updates(kShop, key, live_head(table, table_key, {}).item.value, value);
    table.put(table.locate(table_key.view()),
              {KeyHeader(Revision(1), Revision(1), 1, {expires}).view(), value});
    indexes.write_planned_updates();
  }
  bool maintain(uint64_t steps) { return indexes.run_background_work(kShop, {}, steps); }

  const CreateIndex by_n{.keyspace = kShop, .index = "n", .path = "n", .unique = true};
  Table table;
  SecondaryIndexes indexes{table};
};

TEST_F(KvIndexes, a_unique_value_is_free_again_when_its_key_changes_or_expires) {
  ASSERT_TRUE(*indexes.create(by_n, false));
  set("a", R"({"n":1})");
  EXPECT_TRUE(indexes.check_unique(kShop, "a", R"({"n":1})", {}).ok());
  EXPECT_EQ(indexes.check_unique(kShop, "b", R"({"n":1})", {}).code(), Code::kAlreadyExists);
  set("a", R"({"n":2})", Stamp::from_micros(9));
  EXPECT_TRUE(indexes.check_unique(kShop, "b", R"({"n":1})", {}).ok());
  EXPECT_FALSE(indexes.check_unique(kShop, "b", R"({"n":2})", Stamp::from_micros(8)).ok());
  EXPECT_TRUE(indexes.check_unique(kShop, "b", R"({"n":2})", Stamp::from_micros(9)).ok());
}

TEST_F(KvIndexes, a_command_yields_after_each_large_document_that_it_parses) {
  struct Counted final : state::Yielder {
    bool maybe_yield() override { return ++count > 0; }
    int count = 0;
  } yielder;
  indexes.set_yielder(&yielder);
  ASSERT_TRUE(*indexes.create(by_n, false));
  const std::string large = R"({"n":1})" + std::string(SecondaryIndexes::kLargeDocumentBytes, ' ');
  EXPECT_TRUE(indexes.check_unique(kShop, "a", large, {}).ok());
  set("a", large);
  set("a", R"({"n":2})");
  EXPECT_EQ(yielder.count, 3);
}

TEST_F(KvIndexes, an_index_build_misses_no_write_behind_its_cursor) {
  set("b", R"({"n":1})");
  set("c", R"({"n":2})");
  ASSERT_TRUE(*indexes.create(by_n, true));
  EXPECT_FALSE(maintain(1));
  EXPECT_EQ(indexes.find_ready(kShop, "n").status().code(), Code::kPreconditionFailed);
  set("a", R"({"n":3})");
  EXPECT_TRUE(maintain(10));
  EXPECT_EQ((*indexes.find_ready(kShop, "n"))->entry_count, 3u);
}

TEST_F(KvIndexes, building_a_unique_index_over_duplicates_fails_and_names_the_key) {
  set("a", R"({"n":1})");
  set("b", R"({"n":1})");
  ASSERT_TRUE(*indexes.create(by_n, true));
  EXPECT_TRUE(maintain(10));
  EXPECT_EQ(indexes.indexes_of(kShop)[0].record.stage, IndexStage::kFailed);
  EXPECT_EQ(indexes.indexes_of(kShop)[0].record.cursor, "b");
  EXPECT_EQ(indexes.create(by_n, true).status().code(), Code::kPreconditionFailed);
}

TEST_F(KvIndexes, a_unique_index_refuses_uncheckable_values) {
  const std::string too_long = R"({"n":")" + std::string(510, 'x') + R"("})";
  const std::string too_deep = R"({"n":1,"x":)" + std::string(33, '[') + std::string(33, ']') + "}";
  for (const std::string& value : {too_long, too_deep}) {
    set("a", value);
    ASSERT_TRUE(*indexes.create(by_n, true));
    EXPECT_EQ(indexes.check_unique(kShop, "b", value, {}).code(), Code::kTooLarge);
    EXPECT_EQ(indexes.check_unique({.keyspace = kShop, .items = {{"b", value}}}, {}).code(),
              Code::kTooLarge);
    EXPECT_TRUE(indexes.check_unique(kShop, "b", "[[ not JSON", {}).ok());
    EXPECT_TRUE(maintain(10));
    EXPECT_FALSE(indexes.find_ready(kShop, "n").ok());
    EXPECT_TRUE(indexes.drop({kShop, "n"}) && maintain(10));
  }
}

TEST_F(KvIndexes, the_name_of_a_dropped_index_is_reserved_until_its_entries_are_deleted) {
  ASSERT_TRUE(*indexes.create(by_n, false));
  EXPECT_FALSE(*indexes.create(by_n, false));
  set("a", R"({"n":1})");
  EXPECT_TRUE(indexes.drop({kShop, "n"}));
  EXPECT_FALSE(indexes.drop({kShop, "n"}));
  EXPECT_EQ(indexes.create(by_n, true).status().code(), Code::kAlreadyExists);
  EXPECT_TRUE(maintain(1));
  EXPECT_TRUE(indexes.empty());
  EXPECT_EQ(table.size(), 1u);
}

}  // namespace
}  // namespace quorate::kv
