// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/undo_log.h"

#include <gtest/gtest.h>

#include <string>

#include "kv/machine/component_test.h"

namespace quorate::kv {
namespace {

using UndoLogTest = KvComponentTest;

TEST_F(UndoLogTest, an_undo_restores_the_usage_expiry_and_index_entries_of_a_key) {
  ASSERT_TRUE(*indexes.create({.keyspace = kShop, .index = "n", .path = "n"}, false));
  set("a", R"({"n":1})", second(200));
  const uint64_t digest = keys.digest();
  const KeyspaceUsage usage = keyspaces.usage(kShop);
  undo.begin();
  set("a", "no field");
  set("b", R"({"n":2})", second(150));
  set("c", R"({"n":3})");
  undo.undo(nullptr);
  EXPECT_EQ(keys.digest(), digest);
  EXPECT_EQ(keyspaces.usage(kShop), usage);
  EXPECT_EQ(keys.next_expiry(), second(200));
  EXPECT_EQ(indexes.indexes_of(kShop)[0].entry_count, 1u);
  EXPECT_TRUE(undo.is_idle());
}

TEST_F(UndoLogTest, rolling_back_a_transaction_also_undoes_its_committed_nested_transactions) {
  undo.begin();
  set("a", "1");
  undo.begin();
  set("a", "2");
  undo.undo(nullptr);
  EXPECT_EQ(value_of("a"), "1");
  undo.begin();
  set("b", "3");
  undo.end();
  undo.undo(nullptr);
  EXPECT_EQ(table.size(), 0u);
  EXPECT_EQ(sequencer.revision(), Revision());
}

TEST_F(UndoLogTest, a_long_undo_yields) {
  struct Counted final : Yielder {
    bool maybe_yield() override { return ++count > 0; }
    int count = 0;
  } yielder;
  undo.begin();
  for (int key = 0; key < 600; ++key) {
    set(std::to_string(key), "");
  }
  undo.undo(&yielder);
  EXPECT_EQ(yielder.count, 2);
}

}  // namespace
}  // namespace quorate::kv
