// SPDX-License-Identifier: Apache-2.0
// Tests of versions, batches, pages, indexes, buckets and watches through a remote client.
#include <gtest/gtest.h>

#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>
#include <thread>

#include "clients/cpp/cluster_test.h"

namespace quorate {
namespace {

class RemoteKeysTest : public ClusterTest {
 protected:
  RemoteKeysTest() { client_ = connect(std::nullopt); }

  std::unique_ptr<Client> connect(const std::optional<std::string>& keyspace) {
    const ClientOptions options = {
        .nodes = nodes_, .timeout = Duration::seconds(30), .keyspace = keyspace};
    return Client::connect(options).value();
  }
  // Creates the keyspace over HTTP, as users do.
  void create_keyspace(const std::string& name) {
    const std::string body = R"({"name":")" + name + R"("})";
    const std::string request = "POST /v1/keyspaces HTTP/1.1\r\nHost: x\r\nConnection: close\r\n" +
                                ("Content-Length: " + std::to_string(body.size())) + "\r\n\r\n" +
                                body;
    boost::asio::io_context loop;
    boost::asio::ip::tcp::socket socket(loop);
    socket.connect({boost::asio::ip::address_v4::loopback(), databases_[0]->http_port()});
    boost::asio::write(socket, boost::asio::buffer(request));
    std::string answer;
    boost::system::error_code end;
    boost::asio::read(socket, boost::asio::dynamic_buffer(answer), end);
    EXPECT_TRUE(answer.starts_with("HTTP/1.1 2")) << answer;
  }

  std::unique_ptr<Client> client_;
};

TEST_F(RemoteKeysTest, a_write_can_be_conditional_on_an_earlier_read) {
  const Result<WriteResult> first = client_->put("k", "1").wait();
  ASSERT_TRUE(first.ok()) << first.status().to_string();
  EXPECT_EQ(first->version, 1u);
  const Result<Entry> seen = client_->get("k").wait();
  EXPECT_EQ(seen->value, "1");
  EXPECT_EQ(seen->modified, first->revision);
  EXPECT_EQ(seen->expires, std::nullopt);
  EXPECT_EQ(client_->put("k", "2", {.if_version = seen->version}).wait()->version, 2u);
  EXPECT_EQ(client_->put("k", "3", {.if_version = seen->version}).wait().status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(client_->put("k", "3", {.if_absent = true}).wait().status().code(),
            Code::kAlreadyExists);
  EXPECT_TRUE(client_->put("k", "3", {.if_value = "2"}).wait().ok());
  EXPECT_EQ(client_->delete_key("k", {.if_modified = 1}).wait().status().code(),
            Code::kPreconditionFailed);
  EXPECT_TRUE(*client_->delete_key("k", {.if_value = "3"}).wait());
  EXPECT_EQ(client_->get("k").wait().status().code(), Code::kNotFound);
}

// Returns the result of a call of a Database or of a Client.
template <class T>
Result<T> result_of(Result<T> result) {
  return result;
}
template <class T>
Result<T> result_of(Pending<T> pending) {
  return pending.wait();
}

// The same source must compile for both classes, and get the same results.
template <class Store>
void check_zero_and_empty_options(Store& store, const std::string& key) {
  const auto code_of = [](auto call) { return result_of(std::move(call)).status().code(); };
  EXPECT_EQ(code_of(store.get(key)), Code::kNotFound);
  EXPECT_EQ(code_of(store.put(key, "first", {.if_version = 0})), Code::kOk);
  EXPECT_EQ(code_of(store.put(key, "lost", {.if_version = 0})), Code::kPreconditionFailed);
  EXPECT_EQ(code_of(store.put(key, "lost", {.if_modified = 0})), Code::kPreconditionFailed);
  EXPECT_EQ(code_of(store.delete_key(key, {.if_version = 0})), Code::kPreconditionFailed);
  const std::vector<Code> codes = {
      code_of(store.put(key, "lost", {.ttl = std::chrono::seconds(0)})),
      code_of(store.put(key, "lost", {.fence = Fence()})),
      code_of(store.put(key, "lost", {.fence = Fence{"lock", 0}})),
      code_of(store.put(key, "lost", {.idempotency_key = ""})),
      code_of(store.put_many({{key, "lost"}}, {.ttl = Duration()})),
      code_of(store.delete_key(key, {.fence = Fence()})),
      code_of(store.delete_many({key}, {.fence = Fence()})),
      code_of(store.txn({.then = {{"DEL", key}}}, {.fence = Fence()})),
      code_of(store.get(key, {.timeout = Duration()})),
      code_of(store.scan({.prefix = ""})),
      code_of(store.scan({.end = ""})),
      code_of(store.scan({.limit = 0})),
      code_of(store.watch({.after = ""}))};
  EXPECT_EQ(codes, std::vector(codes.size(), Code::kInvalidArgument));
  for (int time = 0; time < 2; ++time) {
    EXPECT_EQ(*result_of(store.increment(key + "/n", 1, {.idempotency_key = key})), 1);
  }
  EXPECT_EQ(result_of(store.get(key))->value, "first");
}

TEST_F(RemoteKeysTest, a_zero_or_empty_option_does_not_turn_a_check_off_in_either_client) {
  check_zero_and_empty_options(*client_, "remote");
  check_zero_and_empty_options(*databases_[0], "embedded");
}

TEST_F(RemoteKeysTest, a_stale_read_reports_its_maximum_staleness) {
  ASSERT_TRUE(client_->put("{t}k", "v").wait().ok());
  EXPECT_EQ(client_->get("{t}k").wait()->staleness, Duration());
  const GetOptions recent = {.consistency = ReadConsistency::kBounded,
                             .bound = Duration::seconds(30)};
  const GetOptions follower = {.consistency = ReadConsistency::kFollower};
  // Reads rotate over the nodes, so three reads reach all of them.
  for (int node = 0; node < 3; ++node) {
    EXPECT_EQ(client_->get("{t}k", follower).wait()->value, "v") << "as new as the leader's";
  }
  // A bounded read may miss a recent write, so wait until every replica has applied it.
  for (const auto& database : databases_) {
    ASSERT_TRUE(database->get("{t}k", follower).ok());
  }
  for (int node = 0; node < 3; ++node) {
    const Result<Entry> entry = client_->get("{t}k", recent).wait();
    ASSERT_TRUE(entry.ok()) << entry.status().to_string();
    EXPECT_EQ(entry->value, "v");
    EXPECT_LE(entry->staleness, recent.bound);
  }
  const GetOptions any = {.consistency = ReadConsistency::kEventual};
  for (int node = 0; node < 3; ++node) {
    while (!client_->get("{t}k", any).wait().ok()) {  // a replica may still lag behind
    }
    EXPECT_EQ(client_->get_many({"{t}k", "{t}none"}, follower).wait()->front()->value, "v");
    const Result<Page> page = client_->scan({.prefix = "{t}"}, recent).wait();
    ASSERT_TRUE(page.ok()) << page.status().to_string();
    ASSERT_EQ(page->items.size(), 1u);
    EXPECT_LE(page->items.front().entry.staleness, recent.bound);
  }
}

TEST_F(RemoteKeysTest, a_ttl_can_be_set_read_and_removed) {
  EXPECT_EQ(client_->ttl("k").wait().status().code(), Code::kNotFound);
  (void)client_->put("k", "v", {.ttl = Duration::seconds(100)}).wait();
  EXPECT_GT(client_->ttl("k").wait()->value(), Duration::seconds(90));
  EXPECT_TRUE(client_->get("k").wait()->expires > std::chrono::system_clock::now());
  EXPECT_TRUE(*client_->persist("k").wait());
  EXPECT_FALSE(*client_->persist("k").wait());
  EXPECT_EQ(*client_->ttl("k").wait(), std::nullopt);
}

TEST_F(RemoteKeysTest, a_batch_may_span_all_groups) {
  Pairs pairs;
  Keys keys;
  for (int i = 0; i < 200; ++i) {
    keys.push_back("k" + std::to_string(i));
    pairs.emplace_back(keys.back(), std::to_string(i));
  }
  EXPECT_EQ(*client_->put_many(pairs, {.ttl = Duration::seconds(50)}).wait(), 200u);
  keys.emplace_back("none");
  const auto entries = client_->get_many(keys).wait();
  ASSERT_TRUE(entries.ok()) << entries.status().to_string();
  ASSERT_EQ(entries->size(), 201u);
  EXPECT_EQ((*entries)[199]->value, "199");
  EXPECT_FALSE(entries->back().has_value());
  EXPECT_EQ(*client_->touch_many(keys, Duration::seconds(500)).wait(), 200u);
  EXPECT_GT(client_->ttl("k7").wait()->value(), Duration::seconds(400));
  EXPECT_EQ(*client_->delete_many(keys).wait(), 200u);
  EXPECT_EQ(client_->put_many({}).wait().status().code(), Code::kInvalidArgument);
  EXPECT_EQ(client_->put_many({{"{t}a", "1"}, {"{t}b", "2"}}, {.if_absent = true}).wait().value(),
            2u);
  EXPECT_EQ(
      client_->put_many({{"{t}b", "1"}, {"{t}c", "2"}}, {.if_absent = true}).wait().status().code(),
      Code::kAlreadyExists);
}

TEST_F(RemoteKeysTest, a_transaction_runs_either_its_then_or_its_else_branch) {
  const Txn take = {.compares = {{.key = "{u}seat"}},  // version 0: the key does not exist
                    .then = {{"SET", "{u}seat", "12A"}, {"INCR", "{u}sold"}},
                    .otherwise = {{"GET", "{u}seat"}, {"INCR", "{u}seat"}}};
  const Result<TxnResult> first = client_->txn(take).wait();
  ASSERT_TRUE(first.ok()) << first.status().to_string();
  EXPECT_TRUE(first->held);
  EXPECT_EQ(first->answers[1].integer, 1);
  const Result<TxnResult> second = client_->txn(take).wait();
  EXPECT_FALSE(second->held);
  EXPECT_EQ(second->answers[0].text, "12A");
  EXPECT_EQ(second->answers[1].kind, Reply::Kind::kError);
  EXPECT_EQ(client_->txn({.then = {{"GET", "a"}, {"GET", "b"}}}).wait().status().code(),
            Code::kInvalidArgument);
}

TEST_F(RemoteKeysTest, a_rate_limit_grants_no_more_tokens_than_its_bucket_holds) {
  const RateLimit limit = {.burst = 20, .period = Duration::seconds(1000)};
  std::vector<Pending<RateLimitResult>> asked;
  for (int i = 0; i < 50; ++i) {
    asked.push_back(client_->rate_limit("api", limit));
  }
  int allowed = 0;
  for (Pending<RateLimitResult>& one : asked) {
    allowed += one.wait()->allowed ? 1 : 0;
  }
  EXPECT_EQ(allowed, 20);
  EXPECT_GT(client_->rate_limit("api", limit).wait()->retry_after, Duration::seconds(900));
}

TEST_F(RemoteKeysTest, a_scan_returns_keys_in_pages) {
  for (int i = 0; i < 25; ++i) {
    (void)client_->put("user:" + std::to_string(100 + i), "v").wait();
  }
  std::vector<std::string> keys;
  std::optional<std::string> resume;
  do {
    const Result<Page> page =
        client_->scan({.prefix = "user:", .resume = resume, .limit = 10}).wait();
    ASSERT_TRUE(page.ok()) << page.status().to_string();
    for (const Item& item : page->items) {
      keys.push_back(item.key);
    }
    resume = page->resume;
  } while (resume);
  ASSERT_EQ(keys.size(), 25u);
  EXPECT_EQ(keys.front(), "user:100");
  EXPECT_EQ(keys.back(), "user:124");
}

TEST_F(RemoteKeysTest, a_client_uses_the_keys_of_its_configured_keyspace) {
  create_keyspace("users");
  const auto users = connect("users");
  ASSERT_TRUE(users->put("ann", R"({"mail":"a@x","age":40})").wait().ok());
  EXPECT_EQ(client_->get("ann").wait().status().code(), Code::kNotFound);
  EXPECT_TRUE(*users->create_index("mails", "mail", {.unique = true}).wait());
  EXPECT_FALSE(*users->create_index("mails", "mail", {.unique = true}).wait());
  EXPECT_EQ(users->put("bob", R"({"mail":"a@x"})").wait().status().code(), Code::kAlreadyExists);
  Result<Page> found = users->find("mails", {.equals = R"("a@x")"}).wait();
  for (int tries = 0; tries < 100 && !found.ok(); ++tries) {  // the index is still being built
    std::this_thread::sleep_for(std::chrono::milliseconds(50));
    found = users->find("mails", {.equals = R"("a@x")"}).wait();
  }
  ASSERT_TRUE(found.ok()) << found.status().to_string();
  ASSERT_EQ(found->items.size(), 1u);
  EXPECT_EQ(found->items[0].key, "ann");
  EXPECT_EQ(users->indexes().wait()->at(0).field, "mail");
  EXPECT_TRUE(*users->delete_index("mails").wait());
  // Any two keys of one partition are in the same group.
  EXPECT_TRUE(users->txn({.then = {{"GET", "a"}, {"GET", "b"}}}).wait().ok());
  EXPECT_EQ(connect("none")->get("k").wait().status().code(), Code::kNotFound);
}

TEST_F(RemoteKeysTest, a_watch_omits_the_value_if_part_of_a_large_string_changes) {
  auto watch = client_->watch({.prefix = "journal"}).wait();
  ASSERT_TRUE(watch.ok()) << watch.status().to_string();
  for (const bool exists : {false, true}) {
    ASSERT_TRUE(client_->command({"SETRANGE", "journal", "5000", "x"}).wait().ok());
    EXPECT_EQ((*watch)->next().wait().value().value_omitted, exists);
  }
}

TEST_F(RemoteKeysTest, a_collection_has_a_type_and_a_count_instead_of_a_value) {
  auto watch = client_->watch({.prefix = "jobs"}).wait();
  ASSERT_TRUE(watch.ok()) << watch.status().to_string();
  ASSERT_TRUE(client_->command({"RPUSH", "jobs", "a", "b"}).wait().ok());
  const Change change = (*watch)->next().wait().value();
  EXPECT_EQ(change.type + std::to_string(change.count), "list2");
  const Entry remote = client_->get_many({"jobs"}).wait().value().at(0).value();
  const Entry local = databases_[0]->get_many({"jobs"}).value().at(0).value();
  for (const Entry& entry : {remote, local}) {
    EXPECT_EQ(entry.type + std::to_string(entry.count), "list2");
  }
  EXPECT_EQ(databases_[0]->get("jobs").status().code(), Code::kPreconditionFailed);
}

TEST_F(RemoteKeysTest, a_watch_receives_each_change_once_while_nodes_restart) {
  auto watch = client_->watch({.prefix = "{w}"}).wait();
  ASSERT_TRUE(watch.ok()) << watch.status().to_string();
  std::atomic<int> written = 0;
  std::thread writer([&] {
    for (const uint32_t node : {1u, 2u, 3u}) {
      for (int i = 0; i < 100; ++i) {
        EXPECT_TRUE(client_->put("{w}k", std::to_string(written + 1)).wait().ok());
        ++written;
        if (i == 50) {
          close(node);
        }
      }
      open(node);
      EXPECT_TRUE(databases_[node - 1]->wait_ready(Duration::seconds(60)).ok());
    }
  });
  std::string cursor;
  for (int number = 1; number <= 300; ++number) {
    const Result<Change> change = (*watch)->next().wait();
    ASSERT_TRUE(change.ok()) << change.status().to_string();
    EXPECT_EQ(change->value, std::to_string(number));
    EXPECT_EQ(change->previous.has_value(), number > 1);
    cursor = number == 290 ? change->cursor : cursor;
  }
  writer.join();
  // A second watch resumes after a cursor. Its pending call ends when the client is destroyed.
  const auto later = client_->watch({.prefix = "{w}", .after = cursor}).wait();
  ASSERT_TRUE(later.ok()) << later.status().to_string();
  EXPECT_EQ((*later)->next().wait()->value, "291");
  watch->reset();
  Pending<Change> last = [&] {
    for (int number = 292; number <= 300; ++number) {
      (void)(*later)->next().wait();
    }
    return (*later)->next();
  }();
  client_.reset();
  EXPECT_EQ(last.wait().status().code(), Code::kUnavailable);
}

}  // namespace
}  // namespace quorate
