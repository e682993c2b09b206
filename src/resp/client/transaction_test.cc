// SPDX-License-Identifier: Apache-2.0
#include "resp/client/transaction.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

class TransactionTest : public ::testing::Test {
 protected:
  std::string_view queue(std::vector<std::string_view> words) {
    CommandTable::Entry& entry = *table_.find_by_arguments(words);
    return transaction_.queue(entry, words, entry.spec->action.runs_in_state_machine());
  }

  CommandTable table_{KvOnlyServices::families(), nullptr};
  const std::shared_ptr<listener::ByteBudget> budget_ =
      std::make_shared<listener::ByteBudget>(1'000'000);
  Transaction transaction_{listener::ByteReservation(budget_)};
};

TEST_F(TransactionTest, only_an_open_transaction_can_be_aborted) {
  transaction_.abort("ERR refused");
  EXPECT_EQ(transaction_.state(), Transaction::State::kNone);
  transaction_.begin();
  EXPECT_EQ(transaction_.state(), Transaction::State::kQueuing);
  transaction_.abort("ERR refused");
  EXPECT_EQ(transaction_.state(), Transaction::State::kAborted);
  transaction_.extract();
  EXPECT_EQ(transaction_.state(), Transaction::State::kNone);
}

TEST_F(TransactionTest, arguments_are_copied_and_passed_to_exec_with_the_watched_keys) {
  const Transaction::WatchedKey watched{0, "w", Revision(3), 0, {}};
  EXPECT_EQ(transaction_.watch({&watched, 1}), "");
  transaction_.begin();
  std::string value = "first";
  EXPECT_EQ(queue({"set", "k", value}), "");
  value = "other";
  const auto contents = transaction_.extract();
  EXPECT_EQ(contents->arguments_of(contents->commands.at(0))[2], "first");
  EXPECT_EQ(contents->watched_keys.at(0).key, "w");
  EXPECT_EQ(transaction_.queued_count() + transaction_.watched_count(), 0u);
}

TEST_F(TransactionTest, a_write_after_info_in_a_transaction_is_refused) {
  transaction_.begin();
  EXPECT_EQ(queue({"info"}), "");
  EXPECT_EQ(queue({"get", "k"}), "");
  EXPECT_TRUE(queue({"incr", "k"}).starts_with("ERR inside a transaction"));
  EXPECT_TRUE(queue({"config", "set", "save", ""}).starts_with("ERR Command not allowed"));
  EXPECT_EQ(transaction_.queued_count(), 2u);
}

TEST_F(TransactionTest, the_number_of_slow_commands_is_limited_because_exec_does_not_yield) {
  transaction_.begin();
  for (int count = 0; count < 128; ++count) {
    ASSERT_EQ(queue({"cluster", "slots"}), "");
  }
  EXPECT_TRUE(queue({"command", "docs"}).starts_with("TOOLARGE"));
  EXPECT_EQ(queue({"unwatch"}), "");
  EXPECT_EQ(queue({"get", "k"}), "");
}

TEST_F(TransactionTest, commands_and_watched_keys_count_against_the_budget_until_exec_ends) {
  const std::string large(600'000, 'v');
  const Transaction::WatchedKey watched{0, large, {}, 0, {}};
  EXPECT_EQ(transaction_.watch({&watched, 1}), "");
  EXPECT_TRUE(transaction_.watch({&watched, 1}).starts_with("BUSY"));
  transaction_.unwatch();
  transaction_.begin();
  EXPECT_EQ(queue({"set", "k", large}), "");
  EXPECT_TRUE(queue({"set", "k", large}).starts_with("BUSY"));
  auto contents = transaction_.extract();
  EXPECT_GT(budget_->reserved(), 500'000u);
  contents.reset();
  EXPECT_EQ(budget_->reserved(), 0u);
}

TEST(resp, watched_keys_count_in_the_budget_for_input) {
  Harness harness;
  listener::ByteReservation others = harness.frontend.server().reserve_input();
  ASSERT_TRUE(
      others.try_reserve(listener::ByteBudget::kBytesMax + listener::ByteBudget::kUncountedBytes));
  const std::string key = "{t}" + std::string(4'000, 'k');
  for (int i = 0; i < 8; ++i) {
    EXPECT_EQ(harness.ask("WATCH " + key + std::to_string(i)), "+OK\r\n");
  }
  EXPECT_TRUE(harness.ask("WATCH " + key).starts_with("-BUSY "));
  EXPECT_EQ(harness.ask("UNWATCH"), "+OK\r\n");
  EXPECT_EQ(harness.ask("WATCH " + key), "+OK\r\n");
}

}  // namespace
}  // namespace quorate::resp
