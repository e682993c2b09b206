// SPDX-License-Identifier: Apache-2.0
// Tests of embedded nodes: a single node, restarts, a cluster of three, and HTTP.
#include "quorate/database.h"

#include <gtest/gtest.h>

#include <csignal>
#include <filesystem>
#include <future>
#include <thread>

#include "clients/http/http_client.h"

namespace quorate {
namespace {

class Embedded : public ::testing::Test {
 protected:
  Embedded() {
    directory_ = ::testing::TempDir() + "/embedded_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
  }
  ~Embedded() override { std::filesystem::remove_all(directory_); }

  std::unique_ptr<Database> open(bool http = false) {
    Result<std::unique_ptr<Database>> opened =
        Database::open({.directory = directory_, .http = http});
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    std::unique_ptr<Database> database = std::move(*opened);
    EXPECT_EQ(database->wait_ready(Duration::seconds(60)), Status());
    return database;
  }

  std::string directory_;
};

TEST_F(Embedded, written_keys_survive_a_restart) {
  {
    const std::unique_ptr<Database> database = open();
    EXPECT_EQ(database->put("greeting", "hello")->version, 1u);
    EXPECT_EQ(*database->put_many({{"a", "1"}, {"b", "2"}}), 2u);
    EXPECT_TRUE(*database->delete_key("a"));
    EXPECT_EQ(database->get("greeting")->value, "hello");
  }
  const std::unique_ptr<Database> database = open();
  EXPECT_EQ(database->get("greeting")->value, "hello");
  EXPECT_EQ(database->get("b")->value, "2");
  EXPECT_EQ(database->get("a").status().code(), Code::kNotFound);
}

TEST_F(Embedded, writes_respect_conditions_idempotency_keys_and_ttls) {
  const std::unique_ptr<Database> database = open();
  EXPECT_TRUE(database->put("k", "1", {.if_absent = true}).ok());
  EXPECT_EQ(database->put("k", "2", {.if_absent = true}).status().code(), Code::kAlreadyExists);
  EXPECT_EQ(database->put("k", "2", {.if_version = 9}).status().code(), Code::kPreconditionFailed);
  const PutOptions once = {.idempotency_key = "one"};
  EXPECT_EQ(database->put("k", "3", once)->version, 2u);
  EXPECT_EQ(database->put("k", "3", once)->version, 2u) << "the same write, not a second one";
  EXPECT_TRUE(*database->touch("k", Duration::millis(1)));
  std::this_thread::sleep_for(std::chrono::milliseconds(20));
  EXPECT_EQ(database->get("k").status().code(), Code::kNotFound);
  EXPECT_EQ(database->put("", "x").status().code(), Code::kInvalidArgument);
}

TEST_F(Embedded, many_asynchronous_writes_can_be_started_from_the_event_loop_thread) {
  const std::unique_ptr<Database> database = open();
  std::promise<void> all;
  int left = 1'000;
  database->get_async("k", {}, [&](const Result<Entry>&) {
    for (int i = 0; i < 1'000; ++i) {
      database->put_async("k" + std::to_string(i), "v", {},
                          [&](const Result<WriteResult>& written) {
                            EXPECT_TRUE(written.ok());
                            if (--left == 0) {
                              all.set_value();
                            }
                          });
    }
  });
  EXPECT_EQ(all.get_future().wait_for(std::chrono::seconds(60)), std::future_status::ready);
  EXPECT_TRUE(database->get("k999").ok());
}

TEST_F(Embedded, a_blocking_call_in_a_callback_fails_and_has_no_effect) {
  const std::unique_ptr<Database> database = open();
  const std::unique_ptr<Cache> cache = database->cache().value();
  std::promise<std::vector<Code>> codes;
  database->get_async("k", {}, [&](const Result<Entry>&) {
    codes.set_value({database->put("k", "v").status().code(), database->get("k").status().code(),
                     database->keyspaces().status().code(), database->scan({}).status().code(),
                     database->wait_ready(Duration()).code(),
                     cache->put("k", "v").status().code()});
  });
  EXPECT_EQ(codes.get_future().get(), std::vector(6, Code::kInvalidArgument));
  EXPECT_EQ(database->get("k").status().code(), Code::kNotFound);
}

TEST_F(Embedded, opening_a_node_leaves_the_signal_handlers_unchanged) {
  void (*const handler)(int) = [](int) {};
  const auto original = std::signal(SIGPIPE, handler);
  const std::unique_ptr<Database> database = open();
  EXPECT_TRUE(std::signal(SIGPIPE, original) == handler);
}

TEST_F(Embedded, three_nodes_replicate_and_tolerate_the_loss_of_one) {
  Result<std::vector<std::unique_ptr<Database>>> opened =
      Database::open_cluster({.directory = directory_}, 3);
  ASSERT_TRUE(opened.ok()) << opened.status().to_string();
  std::vector<std::unique_ptr<Database>>& nodes = *opened;
  for (const std::unique_ptr<Database>& node : nodes) {
    ASSERT_EQ(node->wait_ready(Duration::seconds(60)), Status());
  }
  EXPECT_TRUE(nodes[0]->put("k", "v").ok());
  EXPECT_EQ(nodes[1]->get("k")->value, "v");
  EXPECT_EQ(nodes[2]->get("k", {.consistency = ReadConsistency::kFollower})->value, "v");
  nodes[0].reset();
  EXPECT_EQ(nodes[1]->get("k")->value, "v");
  EXPECT_TRUE(nodes[2]->put("k", "w", {.idempotency_key = "w"}).ok());
}

TEST_F(Embedded, an_embedded_node_also_serves_http_clients) {
  const std::unique_ptr<Database> database = open(true);
  client::HttpClient http(
      {.nodes = {"127.0.0.1:1", "127.0.0.1:" + std::to_string(database->http_port())}});
  const Result<client::HttpResponse> put = http.call({.method = "PUT",
                                                      .target = "/v1/kv/a%2Fb",
                                                      .body = std::string("\0x", 2),
                                                      .headers = {{"Idempotency-Key", "1"}},
                                                      .idempotent = true});
  ASSERT_TRUE(put.ok()) << put.status().to_string();
  EXPECT_EQ(database->get("a/b")->value, std::string("\0x", 2));
  const Result<client::HttpResponse> none =
      http.call({.target = "/v1/kv/none", .idempotent = true});
  EXPECT_EQ(none.status().code(), Code::kNotFound);
}

TEST_F(Embedded, a_port_beyond_loopback_without_authentication_is_refused) {
  const Status status =
      Database::open({.directory = directory_, .settings = {{"raft.listen", "192.0.2.1:9001"}}})
          .status();
  EXPECT_TRUE(status.message().contains("access.trust_network")) << status.message();
}

TEST_F(Embedded, an_invalid_setting_or_a_locked_directory_is_reported) {
  EXPECT_EQ(Database::open({.directory = directory_, .settings = {{"storage.snyc", "x"}}})
                .status()
                .code(),
            Code::kInvalidArgument);
  const auto database = std::move(*Database::open({.directory = directory_}));
  EXPECT_FALSE(Database::open({.directory = directory_}).ok());
}

}  // namespace
}  // namespace quorate
