// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_command_executor.h"

#include <gtest/gtest.h>

#include <string>

#include "kv/machine/component_test.h"

namespace quorate::kv {
namespace {

class KeyCommandExecutorTest : public KvComponentTest {
 protected:
  template <class V>
  Answer run(const V& command) {
    commands.begin_command();
    return commands.run(command, next());
  }

  KeyCommandExecutor commands{keys};
};

TEST_F(KeyCommandExecutorTest, a_put_can_return_the_value_that_it_overwrote) {
  set("a", "old");
  const auto written = std::get<PutResult>(
      run(Put{.keyspace = kShop, .key = "a", .value = "new", .with_previous = true}));
  EXPECT_EQ(written.previous.value, "old");
  EXPECT_EQ(written.version, 2u);
  EXPECT_EQ(written.revision, Revision(2));
}

TEST_F(KeyCommandExecutorTest, the_revision_of_a_put_comes_after_the_expiry_that_it_causes) {
  set("a", "old", second(100));
  const auto written = std::get<PutResult>(run(Put{.keyspace = kShop, .key = "a", .value = "new"}));
  EXPECT_EQ(written.revision, Revision(3));
  EXPECT_EQ(written.version, 1u);
}

TEST_F(KeyCommandExecutorTest, removing_small_keys_counts_against_the_work_limit_of_a_log_entry) {
  for (int number = 0; number < 1'000; ++number) {
    set("kept" + std::to_string(number), "");
    set("short-lived" + std::to_string(number), "", second(101));
  }
  next();
  while (keys.work() < limits::kKvWorkBytesMax - 10 * kBulkRemovalWork) {
    keys.charge_bulk_removal();
  }
  const auto removed =
      std::get<DeleteResult>(commands.run(DeleteRange{.keyspace = kShop}, context));
  EXPECT_TRUE(removed.count == 10 && removed.more) << removed.count;
  context.at = second(101);
  keyspaces.put(kShop, {.keys_max = 1'500});
  const PutMany batch = {.keyspace = kShop, .items = {{"a", "1"}}};
  EXPECT_EQ(refusal_of(commands.run(batch, context)), Code::kResourceExhausted);
  EXPECT_EQ(refusal_of(run(batch)), Code::kOk);
}

TEST_F(KeyCommandExecutorTest, a_batch_beyond_the_quota_writes_nothing) {
  keyspaces.put(kShop, {.keys_max = 2});
  EXPECT_EQ(
      refusal_of(run(PutMany{.keyspace = kShop, .items = {{"a", "1"}, {"b", "2"}, {"c", "3"}}})),
      Code::kQuotaExceeded);
  EXPECT_EQ(sequencer.revision(), Revision());
  EXPECT_EQ(
      refusal_of(run(PutMany{.keyspace = kShop, .items = {{"a", "1"}, {"b", "2"}, {"a", "3"}}})),
      Code::kOk);
  EXPECT_EQ(value_of("a"), "3");
}

TEST_F(KeyCommandExecutorTest, a_rate_limit_bucket_is_deleted_once_it_has_refilled) {
  const RateLimit take{.keyspace = kShop, .name = "b"};
  EXPECT_TRUE(std::get<RateLimitResult>(take_tokens(keys, take, context.at)).allowed);
  EXPECT_FALSE(std::get<RateLimitResult>(take_tokens(keys, take, context.at)).allowed);
  context.at = keys.next_expiry();
  EXPECT_EQ(std::get<ExpireResult>(run(ExpireDue{context.at, 10})).count, 1u);
  EXPECT_EQ(table.size(), 0u);
}

}  // namespace
}  // namespace quorate::kv
