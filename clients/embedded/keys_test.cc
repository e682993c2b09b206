// SPDX-License-Identifier: Apache-2.0
// Tests of the key operations of Database, which have the same names as those of Client.
#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <thread>

#include "quorate/database.h"

namespace quorate {
namespace {

class EmbeddedKeys : public ::testing::Test {
 protected:
  EmbeddedKeys() {
    directory_ = ::testing::TempDir() + "/embedded_keys_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
    auto opened =
        Database::open({.directory = directory_,
                        .settings = {{"cluster.groups", "4"}, {"cluster.partitions", "4"}}});
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    database_ = std::move(*opened);
    EXPECT_EQ(database_->wait_ready(Duration::seconds(60)), Status());
  }
  ~EmbeddedKeys() override {
    database_.reset();
    std::filesystem::remove_all(directory_);
  }

  // Returns the status code of a put with these conditions. The value and TTL stay the same.
  Code code_of(PutOptions options) {
    options.keep_ttl = true;
    return database_->put("k", database_->get("k")->value, options).status().code();
  }

  std::string directory_;
  std::unique_ptr<Database> database_;
};

TEST_F(EmbeddedKeys, a_write_can_be_conditional_on_an_earlier_read) {
  EXPECT_EQ(database_->put("k", "1", {.if_present = true}).status().code(), Code::kNotFound);
  const Result<WriteResult> put = database_->put("k", "1", {.if_absent = true});
  ASSERT_TRUE(put.ok()) << put.status().to_string();
  EXPECT_EQ(code_of({.if_value = "2"}), Code::kPreconditionFailed);
  EXPECT_EQ(code_of({.if_modified = put->revision + 1}), Code::kPreconditionFailed);
  EXPECT_EQ(code_of({.if_version = 1, .if_value = "1"}), Code::kInvalidArgument) << "one at most";
  EXPECT_EQ(code_of({.if_modified = put->revision}), Code::kOk);
  EXPECT_EQ(code_of({.if_value = "1"}), Code::kOk);
  EXPECT_EQ(code_of({.if_version = 3}), Code::kOk);
  EXPECT_EQ(code_of({.if_present = true}), Code::kOk);
  EXPECT_EQ(database_->delete_key("k", {.if_value = "2"}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_TRUE(*database_->delete_key("k", {.if_value = "1"}));
  EXPECT_FALSE(*database_->delete_key("k"));
}

TEST_F(EmbeddedKeys, a_ttl_can_be_set_kept_and_removed) {
  EXPECT_FALSE(*database_->touch("k", Duration::seconds(10)));
  (void)database_->put("k", "1", {.ttl = Duration::seconds(100)});
  (void)database_->put("k", "2", {.keep_ttl = true});
  EXPECT_TRUE(database_->get("k")->expires.has_value());
  EXPECT_TRUE(*database_->persist("k"));
  EXPECT_FALSE(*database_->persist("k")) << "it would not have ended";
  EXPECT_EQ(database_->get("k")->expires, std::nullopt);
  EXPECT_EQ(database_->touch("k", Duration()).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(database_->touch_many({"k"}, Duration()).status().code(), Code::kInvalidArgument);
  EXPECT_TRUE(database_->get("k").ok());
}

TEST_F(EmbeddedKeys, every_kind_of_write_is_applied_once_per_idempotency_key) {
  for (int times = 0; times < 2; ++times) {
    EXPECT_EQ(*database_->increment("n", 5, {.idempotency_key = "a"}), 5);
    EXPECT_EQ(database_->rate_limit("r", {.burst = 3}, {.idempotency_key = "b"})->tokens_left, 2u);
    EXPECT_TRUE(database_->txn({.then = {{"INCR", "t"}}}, {.idempotency_key = "c"}).ok());
    EXPECT_TRUE(*database_->touch("n", Duration::seconds(100), {.idempotency_key = "d"}));
    EXPECT_TRUE(*database_->persist("n", {.idempotency_key = "e"}));
  }
  EXPECT_EQ(database_->get("t")->value, "1");
  for (int times = 0; times < 2; ++times) {
    EXPECT_TRUE(*database_->delete_key("n", {.idempotency_key = "f"}));
    EXPECT_EQ(*database_->delete_many({"t", "none"}, {.idempotency_key = "g"}), 1u);
  }
}

TEST_F(EmbeddedKeys, many_keys_can_be_written_touched_read_and_removed_in_one_call_each) {
  Pairs pairs;
  Keys keys;
  for (int i = 0; i < 100; ++i) {
    keys.push_back("k" + std::to_string(i));
    pairs.emplace_back(keys.back(), std::to_string(i));
  }
  EXPECT_EQ(*database_->put_many(pairs), 100u);
  keys.push_back("none");
  EXPECT_EQ(*database_->touch_many(keys, Duration::seconds(100)), 100u);
  const auto found = database_->get_many(keys);
  ASSERT_TRUE(found.ok()) << found.status().to_string();
  ASSERT_EQ(found->size(), 101u);
  EXPECT_EQ((*found)[42]->value, "42");
  EXPECT_TRUE((*found)[42]->expires.has_value());
  EXPECT_EQ(found->back(), std::nullopt);
  EXPECT_EQ(*database_->delete_many(keys), 100u);
}

TEST_F(EmbeddedKeys, a_transaction_accepts_the_same_commands_as_the_remote_client) {
  const Txn book = {.compares = {{.key = "{u7}seat"}},
                    .then = {{"SET", "{u7}seat", "12A", "EX", "100"}, {"INCR", "{u7}sold"}},
                    .otherwise = {{"GET", "{u7}seat"}, {"LPOP", "{u7}none"}}};
  const Result<TxnResult> booked = database_->txn(book);
  ASSERT_TRUE(booked.ok()) << booked.status().to_string();
  EXPECT_TRUE(booked->held);
  ASSERT_EQ(booked->answers.size(), 2u);
  EXPECT_EQ(booked->answers[0].text, "OK");
  EXPECT_EQ(booked->answers[1].integer, 1);
  const Result<TxnResult> again = database_->txn(book);
  EXPECT_FALSE(again->held);
  EXPECT_EQ(again->answers[0].text, "12A");
  EXPECT_EQ(again->answers[1].kind, Reply::Kind::kNull);
  EXPECT_EQ(database_->txn({.then = {{"SCAN", "0"}}}).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(database_->txn({.then = {{"INCR", "a"}, {"INCR", "b"}, {"INCR", "c"}}}).status().code(),
            Code::kInvalidArgument)
      << "they live in several groups";
}

TEST_F(EmbeddedKeys, pages_are_sorted_by_key_or_by_indexed_value) {
  for (int i = 10; i < 35; ++i) {
    const std::string age = std::to_string(100 - i);
    (void)database_->put("user:" + std::to_string(i), R"({"age":)" + age + "}");
  }
  std::vector<std::string> keys;
  for (std::optional<std::string> resume; keys.size() < 100;) {
    const Result<Page> page = database_->scan({.prefix = "user:", .resume = resume, .limit = 10});
    ASSERT_TRUE(page.ok()) << page.status().to_string();
    for (const Item& item : page->items) {
      keys.push_back(item.key);
    }
    resume = page->resume;
    if (!resume) {
      break;
    }
  }
  ASSERT_EQ(keys.size(), 25u);
  EXPECT_TRUE(std::is_sorted(keys.begin(), keys.end()));
  EXPECT_EQ(database_->scan({.prefix = "u", .start = "a"}).status().code(), Code::kInvalidArgument);

  EXPECT_TRUE(*database_->create_index("ages", "age"));
  EXPECT_FALSE(*database_->create_index("ages", "age"));
  while (database_->indexes()->front().state != "ready") {
    std::this_thread::sleep_for(std::chrono::milliseconds(5));
  }
  EXPECT_EQ(database_->indexes()->front().entries, 25u);
  const Result<Page> found = database_->find("ages", {.from = "70", .below = "80"});
  ASSERT_TRUE(found.ok()) << found.status().to_string();
  ASSERT_EQ(found->items.size(), 10u);
  EXPECT_EQ(found->items.front().key, "user:30");
  EXPECT_TRUE(*database_->delete_index("ages"));
}

TEST_F(EmbeddedKeys, keyspaces_are_isolated_from_each_other) {
  EXPECT_EQ(database_->keyspace("orders").status().code(), Code::kNotFound);
  EXPECT_EQ(database_->create_keyspace("orders", {.keys_max = 2})->partitions, 1u);
  EXPECT_EQ(database_->create_keyspace("orders").status().code(), Code::kAlreadyExists);
  std::unique_ptr<Database> orders = database_->keyspace("orders").value();
  EXPECT_TRUE(orders->put("k", "order").ok());
  EXPECT_TRUE(database_->put("k", "other").ok());
  EXPECT_EQ(orders->get("k")->value, "order");
  EXPECT_TRUE(orders->txn({.then = {{"INCR", "a"}}}).ok()) << "any keys of one partition";
  EXPECT_EQ(orders->put("b", "").status().code(), Code::kQuotaExceeded);
  EXPECT_EQ(database_->configure_keyspace("orders", {.bytes_max = 1 << 20})->keys_max, 2u);
  EXPECT_EQ(database_->configure_keyspace("orders", {.keys_max = 0}).status().code(),
            Code::kInvalidArgument);
  EXPECT_EQ(database_->configure_keyspace("orders", {.keys_max = kUnlimited})->keys_max,
            kUnlimited);
  ASSERT_EQ(database_->keyspaces()->size(), 2u);
  EXPECT_EQ(database_->keyspaces()->back().bytes_max, 1u << 20);
  EXPECT_TRUE(database_->delete_keyspace("orders").ok());
  EXPECT_EQ(orders->get("k").status().code(), Code::kNotFound);
  EXPECT_EQ(database_->get("k")->value, "other");
  database_.reset();
  EXPECT_EQ(orders->put("k", "v").status().code(), Code::kNotFound) << "the node still runs";
}

}  // namespace
}  // namespace quorate
