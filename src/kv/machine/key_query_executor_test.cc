// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_query_executor.h"

#include <gtest/gtest.h>

#include <string>

#include "kv/machine/component_test.h"

namespace quorate::kv {
namespace {

class KeyQueryExecutorTest : public KvComponentTest {
 protected:
  const KeyQueryExecutor queries{keys};
};

TEST_F(KeyQueryExecutorTest, a_decompressed_value_stays_valid_while_a_second_key_is_read) {
  keyspaces.put(kShop, {.compress_revision = 1, .compress_above = 1'000});
  set("a", std::string(5'000, 'a'));
  set("b", std::string(5'000, 'b'));
  const Item first = queries.get(kShop, "a", context.at);
  const Item other = queries.get(kShop, "b", context.at);
  EXPECT_EQ(first.value, std::string(5'000, 'a'));
  EXPECT_EQ(other.value, std::string(5'000, 'b'));
}

TEST_F(KeyQueryExecutorTest, a_scan_skips_expired_keys_and_changes_nothing) {
  set("a", "1", second(101));
  set("b", "2");
  set("c", "3");
  const uint64_t digest = keys.digest();
  const auto page =
      std::get<ScanPage>(queries.answer(Scan{.keyspace = kShop, .limit = 1}, second(101)));
  ASSERT_EQ(page.items.size(), 1u);
  EXPECT_EQ(page.items[0].key, "b");
  EXPECT_EQ(page.resume, "b");
  EXPECT_EQ(keys.digest(), digest);
}

TEST_F(KeyQueryExecutorTest, change_queries_must_start_within_the_retained_history) {
  sequencer.reset(Revision(5));
  set("a", "1");
  for (const auto& [after, code] : {std::pair(4u, Code::kPreconditionFailed),
                                    {5u, Code::kOk},
                                    {6u, Code::kOk},
                                    {7u, Code::kInvalidArgument}}) {
    EXPECT_EQ(refusal_of(queries.answer(Changes{.after = Revision(after)}, context.at)), code);
    EXPECT_EQ(refusal_of(queries.answer(ReadChangeFeed{.after = Revision(after)}, context.at)),
              code);
  }
}

}  // namespace
}  // namespace quorate::kv
