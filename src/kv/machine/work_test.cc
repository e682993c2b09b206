// SPDX-License-Identifier: Apache-2.0
// Tests of the limits on a command's work. A small request can cause a lot of copying on every
// replica.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>

#include "base/limits.h"
#include "kv/client/redis_translator.h"
#include "kv/machine/state.h"

namespace quorate::kv {
namespace {

constexpr Stamp kNow = Stamp::from_millis(1'000'000);
constexpr size_t kMebibyte = 1024 * 1024;

class WorkLimitTest : public ::testing::Test {
 protected:
  // Applies the command in a new log entry.
  Answer apply(const Command& command) { return state_.apply(command, {kNow, ++index_}); }
  Answer apply_with_the_last(const Command& command) {
    return state_.apply(command, {kNow, index_});
  }
  // These two send a request as a RedisBatch, as the Api does.
  Code request(const TranslatedRequest& request) {
    ++index_;
    return request_with_the_last(request);
  }
  Code request_with_the_last(const TranslatedRequest& request) {
    const RedisTranslator operations(request);
    const Answer answer = apply_with_the_last(operations.batch());
    const RedisBatchResult* const result = std::get_if<RedisBatchResult>(&answer);
    return result == nullptr ? code_of(answer) : code_of(operations.decoder().decode(*result));
  }
  void put(std::string_view key, size_t bytes) {
    const std::string value(bytes, 'v');
    ASSERT_TRUE(std::holds_alternative<PutResult>(apply(Put{.key = key, .value = value})));
  }
  Code copy_with_the_last() {
    std::string commands;
    redis::append_command(std::vector<std::string_view>{"copy", "big", "copy", "replace"},
                          commands);
    return code_of(apply_with_the_last(RedisBatch{.commands = commands}));
  }
  size_t bytes_of(std::string_view key) const { return state_.get({}, key, kNow).value.size(); }
  static Code code_of(const auto& answer) {
    const Status* const status = std::get_if<Status>(&answer);
    return status == nullptr ? Code::kOk : status->code();
  }

  State state_;
  Index index_;
};

TEST_F(WorkLimitTest, a_transaction_that_copies_too_much_is_undone) {
  put("big", 8 * kMebibyte);
  Txn txn;
  txn.then.emplace_back(Put{.key = "first", .value = "1"});
  for (int i = 0; i < 600; ++i) {
    txn.then.emplace_back(Delete{.key = "big"});
    txn.then.emplace_back(SetRange{.key = "big", .offset = 8 * kMebibyte - 1, .value = "x"});
  }
  const Revision before = state_.revision();
  EXPECT_EQ(request(txn), Code::kTooLarge);
  EXPECT_EQ(state_.revision(), before);
  EXPECT_EQ(bytes_of("first"), 0u);
  txn.then.resize(1 + 2);
  EXPECT_EQ(request(txn), Code::kOk);
}

TEST_F(WorkLimitTest, a_transaction_is_undone_if_a_value_would_be_over_the_limit) {
  put("big", 8 * kMebibyte - 2);
  EXPECT_EQ(request(Txn{.then = {Append{.key = "big", .value = "a"},
                                 Append{.key = "big", .value = "bcd"}}}),
            Code::kTooLarge);
  EXPECT_EQ(bytes_of("big"), 8 * kMebibyte - 2);
}

TEST_F(WorkLimitTest, a_touch_of_many_large_values_does_not_copy_them) {
  const std::vector<std::string_view> keys = {"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"};
  for (const std::string_view key : keys) {
    put(key, 8 * kMebibyte);
  }
  const Expiration minute = Expiration::with_ttl(Duration::seconds(60));
  EXPECT_EQ(request(TouchMany{.expiration = minute, .keys = keys}), Code::kOk);
  EXPECT_EQ(state_.usage().expiring, keys.size());
}

TEST_F(WorkLimitTest, a_batch_whose_values_cost_too_much_to_index_is_refused) {
  for (const std::string_view name : {"a", "b", "c"}) {
    (void)apply(CreateIndex{.index = name, .path = name});
  }
  const std::string value(4 * kMebibyte, 'v');
  EXPECT_EQ(code_of(apply(PutMany{.items = {{"x", value}, {"y", value}}})), Code::kTooLarge);
  EXPECT_EQ(code_of(apply(PutMany{.items = {{"x", value}, {"y", "v"}}})), Code::kOk);
}

TEST_F(WorkLimitTest, a_transaction_that_repeatedly_changes_a_large_indexed_value_is_refused) {
  (void)apply(CreateIndex{.index = "ages", .path = "age"});
  put("big", 8 * kMebibyte);
  Txn txn;
  for (int i = 0; i < 100; ++i) {
    txn.then.emplace_back(Append{.key = "a", .value = "x"});
    txn.then.emplace_back(SetRange{.key = "big", .value = "x"});
  }
  EXPECT_EQ(request(txn), Code::kTooLarge);
  for (Txn::Op& op : txn.then) {
    if (auto* const range = std::get_if<SetRange>(&op)) {
      range->key = "b";
    }
  }
  EXPECT_EQ(request(txn), Code::kOk) << "small ones may be";
}

TEST_F(WorkLimitTest, the_commands_of_one_log_entry_share_one_work_limit) {
  put("big", 8 * kMebibyte - 100);
  ++index_;
  int done = 0;
  while (copy_with_the_last() == Code::kOk) {
    ASSERT_LT(++done, 100);
  }
  EXPECT_GE(done, 8);
  EXPECT_EQ(request_with_the_last(Append{.key = "a", .value = "x"}), Code::kResourceExhausted);
  EXPECT_EQ(bytes_of("a"), 0u);
  EXPECT_EQ(request(Append{.key = "a", .value = "x"}), Code::kOk) << "the next entry";
}

TEST_F(WorkLimitTest, a_put_is_rejected_once_the_puts_of_its_entry_have_written_too_much) {
  const std::string value(8 * kMebibyte, 'v');
  ++index_;
  int done = 0;
  while (code_of(apply_with_the_last(Put{.key = "big", .value = value})) == Code::kOk) {
    ASSERT_LE(++done, 16);
  }
  EXPECT_GE(done, 8);
  EXPECT_EQ(code_of(apply_with_the_last(Put{.key = "a", .value = "x"})), Code::kResourceExhausted);
  EXPECT_EQ(bytes_of("a"), 0u);
  EXPECT_EQ(code_of(apply(Put{.key = "a", .value = "x"})), Code::kOk) << "the next entry";
}

TEST_F(WorkLimitTest, restoring_a_snapshot_resets_the_work_limit_of_the_current_log_entry) {
  put("big", 8 * kMebibyte - 100);
  std::string image;
  std::unique_ptr<SnapshotSource> source = state_.freeze();
  while (source->next(4'096, image)) {
  }
  source.reset();
  ++index_;
  while (copy_with_the_last() == Code::kOk) {
  }
  state_.restore_begin();
  ASSERT_TRUE(state_.restore_piece(image).ok());
  ASSERT_TRUE(state_.restore_end().ok());
  EXPECT_EQ(copy_with_the_last(), Code::kOk);
}

// A command's work limit depends on whether there are indexes. A replica that restarts between two
// steps of a drop knows only what is in the table.
TEST_F(WorkLimitTest, a_replica_that_restarts_during_a_drop_refuses_the_same_writes_as_its_peers) {
  const KeyspaceId dropped(7);
  (void)apply(CreateIndex{.keyspace = dropped, .index = "ages", .path = "age"});
  for (const std::string_view key : {"a", "b", "c"}) {
    (void)apply(Put{.keyspace = dropped, .key = key, .value = R"({"age":7})"});
  }
  (void)apply(DropKeyspace{dropped});
  (void)apply(Cleanup{3 + 1});  // removes the keys and the index definition, but no index entry
  State restarted;
  restarted.restore_begin();
  std::string image;
  const std::unique_ptr<SnapshotSource> source = state_.freeze();
  while (source->next(4'096, image)) {
  }
  ASSERT_TRUE(restarted.restore_piece(image).ok());
  ASSERT_TRUE(restarted.restore_end().ok());

  const std::string value(3 * kMebibyte, 'v');
  const PutMany many{.items = {{.key = "x", .value = value}, {.key = "y", .value = value}}};
  ++index_;
  Code code = Code::kOk;
  while (code == Code::kOk) {
    code = code_of(apply_with_the_last(many));
    EXPECT_EQ(code_of(restarted.apply(many, {kNow, index_})), code);
  }
  EXPECT_EQ(restarted.digest(), state_.digest());
  state_.check_invariants();
}

TEST_F(WorkLimitTest, no_command_makes_a_value_that_is_over_the_limit) {
  const std::string key(limits::kKeyBytesMax, 'k');
  const std::string value(limits::kValueBytesMax, 'v');
  put(key, limits::kValueBytesMax);
  put("short", 1);
  EXPECT_EQ(request(Append{.key = key, .value = "v"}), Code::kTooLarge);
  EXPECT_EQ(request(Append{.key = "short", .value = value}), Code::kTooLarge);
  EXPECT_EQ(request(SetRange{.key = "short", .offset = limits::kValueBytesMax - 1, .value = "v"}),
            Code::kOk);
  EXPECT_EQ(request(Append{.key = "short", .value = "v"}), Code::kTooLarge);
  EXPECT_EQ(bytes_of("short"), limits::kValueBytesMax);
  EXPECT_EQ(bytes_of(key), limits::kValueBytesMax);
  state_.check_invariants();
}

}  // namespace
}  // namespace quorate::kv
