// SPDX-License-Identifier: Apache-2.0
// Tests of the client against a fake node with scripted responses, and against real nodes that are
// stopped and restarted.
#include "quorate/client.h"

#include <gtest/gtest.h>

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read_until.hpp>
#include <boost/asio/write.hpp>
#include <chrono>
#include <deque>
#include <functional>
#include <future>
#include <mutex>
#include <thread>

#include "clients/cpp/cluster_test.h"

namespace quorate {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

constexpr char kPutReply[] = "*2\r\n+version\r\n:1\r\n";

// A fake node that reads commands one by one and calls a function to get each response. If the
// response is empty, the node closes the connection instead.
class FakeNode {
 public:
  using Answer = std::function<std::string(const std::vector<std::string>& words)>;

  explicit FakeNode(Answer answer)
      : answer_(std::move(answer)),
        acceptor_(loop_, tcp::endpoint(asio::ip::make_address("127.0.0.1"), 0)),
        thread_([this] { run(); }) {}
  ~FakeNode() {
    ended_ = true;
    boost::system::error_code ignored;
    tcp::socket knock(loop_);
    knock.connect(acceptor_.local_endpoint(), ignored);
    thread_.join();
    for (std::thread& talk : talks_) {
      talk.join();
    }
  }

  [[nodiscard]] std::string address() const {
    return "127.0.0.1:" + std::to_string(acceptor_.local_endpoint().port());
  }
  // Makes the slot map name `address` as the leader of all slots.
  void report_leader(const std::string& address) {
    const std::lock_guard lock(mutex_);
    slot_map_ = "*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n+127.0.0.1\r\n:" +
                address.substr(address.find(':') + 1) + "\r\n";
  }
  // Returns all commands received so far, except requests for the slot map.
  [[nodiscard]] std::vector<std::vector<std::string>> heard() {
    const std::lock_guard lock(mutex_);
    return heard_;
  }

 private:
  void run() {
    while (true) {
      auto socket = std::make_shared<tcp::socket>(loop_);
      acceptor_.accept(*socket);
      if (ended_) {
        return;
      }
      talks_.emplace_back([this, socket] { talk(*socket); });
    }
  }
  void talk(tcp::socket& socket) {
    std::string bytes;
    boost::system::error_code error;
    const auto line = [&] {
      const size_t size = asio::read_until(socket, asio::dynamic_buffer(bytes), "\r\n", error);
      const std::string text = bytes.substr(0, error ? 0 : size - 2);
      bytes.erase(0, error ? 0 : size);
      return text;
    };
    while (true) {
      const std::string head = line();
      if (error || head.empty()) {
        return;
      }
      std::vector<std::string> words;
      for (int i = std::stoi(head.substr(1)); i > 0 && !error; --i) {
        (void)line();
        words.push_back(line());
      }
      const std::string answer = words.front() == "KV.SLOTS" ? slot_map() : asked(words);
      if (error || answer.empty()) {
        return;
      }
      asio::write(socket, asio::buffer(answer), error);
    }
  }
  std::string slot_map() {
    const std::lock_guard lock(mutex_);
    return slot_map_;
  }
  std::string asked(const std::vector<std::string>& words) {
    const std::lock_guard lock(mutex_);
    heard_.push_back(words);
    return answer_(words);
  }

  Answer answer_;
  asio::io_context loop_;
  tcp::acceptor acceptor_;
  std::atomic<bool> ended_ = false;
  std::mutex mutex_;
  std::vector<std::vector<std::string>> heard_;
  std::string slot_map_ = "-ERR no map\r\n";
  std::deque<std::thread> talks_;
  std::thread thread_;
};

std::unique_ptr<Client> client_of(const FakeNode& node, ClientOptions options = {}) {
  options.nodes = {node.address()};
  return Client::connect(options).value();
}

// Returns the given responses in order, then repeats the last one forever.
FakeNode::Answer in_order(std::vector<std::string> answers) {
  return [answers = std::move(answers), at = size_t{0}](const auto&) mutable {
    return answers[std::min(at++, answers.size() - 1)];
  };
}

TEST(wire_client, a_request_whose_response_was_lost_is_retried_with_the_same_id_and_its_age) {
  FakeNode node([count = 0](const auto&) mutable {
    std::this_thread::sleep_for(std::chrono::milliseconds(20));
    return ++count < 3 ? "" : ":5\r\n";
  });
  const auto client = client_of(node);
  const Result<int64_t> count = client->increment("n", 5).wait();
  ASSERT_TRUE(count.ok()) << count.status().to_string();
  EXPECT_EQ(*count, 5);
  const auto heard = node.heard();
  ASSERT_EQ(heard.size(), 3u);
  EXPECT_EQ(heard[0].front(), "ONCE");
  std::vector<std::string> repeated = heard[2];
  ASSERT_EQ(repeated.size(), heard[0].size() + 2);
  EXPECT_EQ(repeated[2], "AGE");
  EXPECT_GE(std::stoi(repeated[3]), 40);
  repeated.erase(repeated.begin() + 2, repeated.begin() + 4);
  EXPECT_EQ(repeated, heard[0]);
  (void)client->increment("n", 5).wait();
  EXPECT_NE(node.heard().back()[1], heard[0][1]) << "another call has another id";
}

TEST(wire_client, a_fencing_token_is_sent_before_the_request_id_and_its_rejection_is_returned) {
  FakeNode node(in_order({kPutReply, "-PRECONDITION fenced off: ...\r\n"}));
  const auto client = client_of(node);
  const Fence fence{"report", 33, 2};
  EXPECT_TRUE(client->put("k", "v", {.fence = fence}).wait().ok());
  EXPECT_EQ(client->delete_key("k", {.fence = fence}).wait().status().code(),
            Code::kPreconditionFailed);
  const auto heard = node.heard();
  ASSERT_EQ(heard.size(), 2u);
  const std::vector<std::string> words(heard[0].begin(), heard[0].begin() + 6);
  EXPECT_EQ(words, (std::vector<std::string>{"FENCE", "report", "33", "DOMAIN", "2", "ONCE"}));
  EXPECT_EQ(heard[1][7], "KV.DEL");
}

TEST(wire_client, a_request_is_retried_after_a_temporary_error) {
  FakeNode node(in_order({"-CLUSTERDOWN no leader\r\n", "-UNKNOWN who knows\r\n", kPutReply}));
  const auto client = client_of(node);
  EXPECT_EQ(client->put("k", "v").wait().status(), Status());
}

TEST(wire_client, a_forgotten_request_is_not_retried) {
  FakeNode node(in_order({"-UNKNOWN too old [forgotten]\r\n", kPutReply}));
  EXPECT_EQ(client_of(node)->put("k", "v").wait().status().reason(), Reason::kOutsideDedupWindow);
}

TEST(wire_client, a_command_error_is_returned_without_a_retry) {
  FakeNode node(in_order({"-WRONGTYPE no\r\n"}));
  const auto client = client_of(node);
  EXPECT_EQ(client->increment("n").wait().status().reason(), Reason::kWrongType);
  EXPECT_EQ(node.heard().size(), 1u);
}

TEST(wire_client, a_timeout_is_an_unknown_outcome_for_a_sent_write_but_not_for_a_read) {
  FakeNode node(in_order({""}));
  const auto client = client_of(node, {.timeout = Duration::seconds(1)});
  EXPECT_EQ(client->put("k", "v").wait().status().code(), Code::kUnknownOutcome);
  EXPECT_EQ(client->get("k").wait().status().code(), Code::kUnavailable);
}

TEST(wire_client, an_outcome_stays_unknown_even_if_later_retries_are_refused) {
  FakeNode node(in_order({"", "-CLUSTERDOWN no leader\r\n"}));
  const auto client = client_of(node, {.timeout = Duration::seconds(1)});
  EXPECT_EQ(client->put("k", "v").wait().status().code(), Code::kUnknownOutcome);
}

TEST(wire_client,
     an_outcome_stays_unknown_if_a_retry_is_refused_for_lack_of_memory_or_permissions) {
  for (const char* const refusal : {"-OOM full\r\n", "-NOPERM no\r\n"}) {
    FakeNode node(in_order({"", refusal}));
    EXPECT_EQ(client_of(node)->put("k", "v").wait().status().code(), Code::kUnknownOutcome);
  }
}

// The pauses double from 10 ms, so the seventh attempt cannot start before 630 ms. It would have at
// most half of its pause of 320 ms left, and a timeout would make the outcome unknown.
TEST(wire_client, a_refused_write_is_not_retried_just_before_its_deadline) {
  FakeNode node(in_order({"-CLUSTERDOWN no leader\r\n"}));
  const auto client = client_of(node, {.timeout = Duration::millis(790)});
  const auto began = std::chrono::steady_clock::now();
  const Result<WriteResult> put = client->put("k", "v").wait();
  // If the machine stalls, even an earlier attempt can time out.
  if (std::chrono::steady_clock::now() - began < std::chrono::milliseconds(700)) {
    EXPECT_EQ(put.status().code(), Code::kUnavailable);
  }
  EXPECT_LE(node.heard().size(), 6u);
}

TEST(wire_client, a_write_fails_as_unavailable_if_no_node_is_reachable) {
  std::string address;
  {
    const FakeNode gone(in_order({""}));
    address = gone.address();
  }
  const auto client =
      Client::connect({.nodes = {address}, .timeout = Duration::millis(300)}).value();
  EXPECT_EQ(client->put("k", "v").wait().status().code(), Code::kUnavailable);
}

TEST(wire_client, a_raw_command_is_not_resent_after_its_response_was_lost) {
  FakeNode node(in_order({""}));
  const auto client = client_of(node);
  EXPECT_EQ(client->command({"FLUSHALL"}).wait().status().code(), Code::kUnknownOutcome);
  EXPECT_EQ(node.heard().size(), 1u);
}

TEST(wire_client, the_client_fails_over_from_an_unresponsive_node) {
  FakeNode silent([](const auto&) {
    std::this_thread::sleep_for(std::chrono::milliseconds(700));
    return "+LATE\r\n";
  });
  FakeNode other(in_order({"$1\r\nv\r\n"}));
  const auto client = Client::connect({.nodes = {silent.address(), other.address()},
                                       .read_timeout = Duration::millis(100)})
                          .value();
  for (int i = 0; i < 4; ++i) {
    const auto value = client->read({"GET", "k"}).wait();
    ASSERT_TRUE(value.ok()) << value.status().to_string();
    EXPECT_EQ(value->text, "v");
  }
}

// The first node drops every call, and reports the role of a node that is cut off, until it is
// back.
TEST(wire_client, a_failed_node_gets_no_call_until_it_reaches_the_majority_again) {
  std::atomic<bool> is_back = false;
  std::atomic<int> checks = 0;
  FakeNode first([&](const std::vector<std::string>& words) -> std::string {
    if (words.front() != "HELLO") {
      return is_back ? "+first\r\n" : "";
    }
    ++checks;
    return is_back ? "*2\r\n+role\r\n+master\r\n" : "*2\r\n+role\r\n+replica\r\n";
  });
  FakeNode second(in_order({"+second\r\n"}));
  const auto client = Client::connect({.nodes = {first.address(), second.address()},
                                       .timeout = Duration::seconds(60),
                                       .read_timeout = Duration::seconds(60)})
                          .value();
  EXPECT_EQ(client->read({"GET", "k"}).wait().value().text, "second");
  while (checks < 2) {
    ASSERT_TRUE(client->command({"FLUSHALL"}).wait().ok());
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
  is_back = true;
  while (client->read({"GET", "k"}).wait().value().text != "first") {
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
}

// It accepts connections, but never responds. Tests give it timeouts that outlast them.
struct SilentNode {
  asio::io_context loop;
  tcp::acceptor acceptor{loop, tcp::endpoint(asio::ip::make_address("127.0.0.1"), 0)};
  std::string address = "127.0.0.1:" + std::to_string(acceptor.local_endpoint().port());
};

std::unique_ptr<Client> patient_client_of(std::vector<std::string> nodes) {
  constexpr Duration kLong = Duration::seconds(3'600);
  return Client::connect({.nodes = std::move(nodes), .timeout = kLong, .read_timeout = kLong})
      .value();
}

TEST(wire_client, a_silent_address_delays_no_call_whether_it_is_configured_or_discovered) {
  const SilentNode configured;
  const SilentNode leader;
  FakeNode other(in_order({"+other\r\n"}));
  FakeNode third(in_order({"+other\r\n"}));
  other.report_leader(leader.address);
  third.report_leader(leader.address);
  const auto client = patient_client_of({configured.address, other.address(), third.address()});
  for (int calls = 0; calls < 4; ++calls) {
    EXPECT_EQ(client->read({"GET", "k"}).wait().value().text, "other");
    EXPECT_EQ(client->command({"FLUSHALL"}).wait().value().text, "other");
  }
  EXPECT_EQ(client->nodes().size(), 4u);
}

TEST(wire_client, the_first_call_does_not_go_to_a_faster_node_of_another_cluster) {
  FakeNode ours([](const auto&) {
    std::this_thread::sleep_for(std::chrono::milliseconds(300));
    return "+ours\r\n";
  });
  FakeNode second(in_order({"+ours\r\n"}));
  FakeNode foreign(in_order({"+foreign\r\n"}));
  ours.report_leader(ours.address());
  second.report_leader(ours.address());
  foreign.report_leader(foreign.address());
  const auto client = patient_client_of({ours.address(), foreign.address(), second.address()});
  EXPECT_EQ(client->write({"SET", "k", "v"}).wait().value().text, "ours");
}

TEST(wire_client, the_commands_of_services_go_to_the_leader) {
  FakeNode leader(in_order({"+leader\r\n"}));
  FakeNode given(in_order({"+given\r\n"}));
  given.report_leader(leader.address());
  leader.report_leader(leader.address());
  const auto client = patient_client_of({given.address()});
  for (const char* const name : {"STREAM.HEARTBEAT", "LOCK.RENEW", "QUEUE.PURGE"}) {
    int in_a_row = 0;
    for (int tries = 0; tries < 6'000 && in_a_row < 5; ++tries) {
      in_a_row = client->command({name, "a"}).wait().value().text == "leader" ? in_a_row + 1 : 0;
      std::this_thread::sleep_for(std::chrono::milliseconds(10));
    }
    EXPECT_EQ(in_a_row, 5) << name;
  }
}

void wait_for(const std::atomic<bool>& flag) {
  while (!flag) {
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
}

TEST(wire_client, calls_on_a_key_stay_in_order_when_their_leader_passes_its_first_check) {
  std::atomic<bool> has_first_begun = false;
  std::atomic<bool> is_leader_checked = false;
  std::atomic<bool> is_first_done = false;
  FakeNode leader([&](const std::vector<std::string>& words) {
    EXPECT_TRUE(words.front() == "HELLO" || is_first_done);
    wait_for(has_first_begun);
    is_leader_checked = true;
    return "+OK\r\n";
  });
  FakeNode given([&](const auto&) {
    has_first_begun = true;
    wait_for(is_leader_checked);
    std::this_thread::sleep_for(std::chrono::milliseconds(is_first_done ? 0 : 200));
    is_first_done = true;
    return "+OK\r\n";
  });
  given.report_leader(leader.address());
  const auto client = patient_client_of({given.address()});
  while (client->nodes().size() < 2) {  // else the first call could block the request for the map
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  std::vector<Pending<Reply>> calls;
  while (!is_first_done) {
    calls.push_back(client->write({"INCR", "k"}));
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
}

// A node accepts the prefix READ only before a command that reads keys.
TEST(wire_client, a_read_of_the_slot_map_has_no_consistency_prefix) {
  FakeNode node(in_order({"+OK\r\n"}));
  (void)client_of(node)->read({"KV.SLOTS"}, 0).wait();
  EXPECT_TRUE(node.heard().empty());
}

TEST(wire_client, an_authentication_failure_is_reported_immediately) {
  FakeNode node(in_order({"-WRONGPASS no\r\n"}));
  const auto client = client_of(node, {.user = "ann", .password = "wrong"});
  EXPECT_EQ(client->get("k").wait().status().code(), Code::kUnauthenticated);
}

TEST(wire_client, a_server_that_does_not_speak_resp_counts_as_unavailable) {
  FakeNode node(in_order({"HTTP/1.1 400 Bad Request\r\n"}));
  const auto client = client_of(node, {.timeout = Duration::millis(200)});
  EXPECT_EQ(client->get("k").wait().status().code(), Code::kUnavailable);
}

TEST(wire_client, invalid_options_are_refused) {
  EXPECT_EQ(Client::connect({.keyspace = ""}).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(Client::connect({.tls_authority = ""}).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(Client::connect({.nodes = {}}).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(Client::connect({.nodes = {"nowhere"}}).status().code(), Code::kInvalidArgument);
  EXPECT_EQ(Client::connect({.tls_authority = "/none"}).status().code(), Code::kInvalidArgument);
}

TEST(wire_client, closing_the_client_leaves_the_outcome_of_a_sent_write_unknown) {
  std::promise<void> received;
  std::promise<void> over;
  FakeNode node([&received, waited = over.get_future().share(), count = 0](const auto&) mutable {
    if (++count == 1) {
      received.set_value();
    }
    waited.wait();
    return "+LATE\r\n";
  });
  auto client = client_of(node, {.timeout = std::chrono::hours(1)});
  Pending<WriteResult> write = client->put("k", "v");
  Pending<Entry> read = client->get("k");
  received.get_future().wait();
  client.reset();
  EXPECT_EQ(write.wait().status().code(), Code::kUnknownOutcome);
  EXPECT_EQ(read.wait().status().code(), Code::kUnavailable);
  over.set_value();
}

Task<int64_t> add_three(Client& client) {
  int64_t last = 0;
  for (int i = 0; i < 3; ++i) {
    const Result<int64_t> count = co_await client.increment("n");
    last = count.ok() ? *count : -1;
  }
  co_return last;
}

Task<int64_t> add_six(Client& client) {
  co_await add_three(client);
  co_return co_await add_three(client);
}

TEST(wire_client, a_coroutine_can_await_client_calls_and_other_coroutines) {
  FakeNode node(
      [count = 0](const auto&) mutable { return ":" + std::to_string(++count) + "\r\n"; });
  const auto client = client_of(node);
  EXPECT_EQ(*add_six(*client).wait(), 6);
  Pending<int64_t> first = add_three(*client).start();
  Pending<int64_t> second = add_three(*client).start();
  EXPECT_EQ(std::max(*first.wait(), *second.wait()), 12);
}

Task<> wait_after_co_await(Client& client, Status& status) {
  while (!internal::is_event_loop_thread()) {
    (void)co_await client.increment("n");
  }
  status = client.increment("n").wait().status();
}

TEST(wire_client, waiting_on_the_thread_of_the_client_fails_instead_of_blocking_it) {
  FakeNode node(in_order({":1\r\n"}));
  const auto client = client_of(node);
  Status status;
  EXPECT_EQ(wait_after_co_await(*client, status).wait(), Status());
  EXPECT_EQ(status.code(), Code::kUnknownOutcome);
}

// ---- real nodes ---------------------------------------------------------------------------------

TEST_F(ClusterTest, the_client_encodes_commands_and_decodes_their_replies) {
  const auto client = Client::connect({.nodes = {nodes_[1]}}).value();
  EXPECT_TRUE(client->put("k", "v", {.if_absent = true}).wait().ok());
  EXPECT_EQ(client->put("none", "v", {.if_present = true}).wait().status().code(), Code::kNotFound);
  EXPECT_EQ(client->get("k").wait()->value, "v");
  EXPECT_EQ(client->get("none").wait().status().code(), Code::kNotFound);
  EXPECT_EQ(client->touch("k", Duration()).wait().status().code(), Code::kInvalidArgument);
  EXPECT_EQ(client->touch_many({"k"}, Duration()).wait().status().code(), Code::kInvalidArgument);
  EXPECT_TRUE(*client->touch("k", Duration::seconds(100)).wait());
  const Result<Reply> ttl = client->read({"PTTL", "k"}).wait();
  EXPECT_GT(ttl->integer, 90'000);
  EXPECT_TRUE(client->put("k", "w", {.keep_ttl = true}).wait().ok());
  EXPECT_GT(client->read({"PTTL", "k"}).wait()->integer, 90'000);
  EXPECT_TRUE(client->put("k", "w", {.ttl = std::chrono::milliseconds(30)}).wait().ok());
  std::this_thread::sleep_for(std::chrono::milliseconds(60));
  EXPECT_EQ(client->get("k").wait().status().code(), Code::kNotFound);
  EXPECT_FALSE(*client->delete_key("k").wait());
  EXPECT_EQ(client->write({"APPEND", "log", "line"}).wait()->integer, 4);
  EXPECT_EQ(client->command({"PING"}).wait()->text, "PONG");
  EXPECT_EQ(client->read({"GET"}).wait().status().code(), Code::kInvalidArgument);
  EXPECT_EQ(client->write({"NOSUCH", "k"}).wait().status().code(), Code::kInvalidArgument);
  std::vector<Pending<WriteResult>> many;
  for (int i = 0; i < 1000; ++i) {
    many.push_back(client->put("many" + std::to_string(i), std::to_string(i)));
  }
  for (Pending<WriteResult>& one : many) {
    EXPECT_TRUE(one.wait().ok());
  }
  EXPECT_EQ(client->get("many999").wait()->value, "999");
}

TEST_F(ClusterTest, each_call_is_applied_once_while_nodes_restart) {
  const auto client = Client::connect({.nodes = nodes_, .timeout = Duration::seconds(30)}).value();
  std::atomic<bool> enough = false;
  std::atomic<int64_t> counted = 0;
  std::vector<std::thread> counters;
  for (int i = 0; i < 4; ++i) {
    counters.emplace_back([&, key = "count" + std::to_string(i)] {
      while (!enough) {
        const Result<int64_t> count = client->increment(key).wait();
        EXPECT_TRUE(count.ok()) << count.status().to_string();
        ++counted;
      }
    });
  }
  const auto count_on = [&counted] {
    const int64_t goal = counted + 50;
    const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(60);
    while (counted < goal && std::chrono::steady_clock::now() < end) {
      std::this_thread::sleep_for(std::chrono::milliseconds(10));
    }
    EXPECT_GE(counted, goal);
  };
  for (const uint32_t node : {1u, 2u, 3u}) {
    count_on();
    close(node);
    count_on();
    open(node);
    EXPECT_TRUE(databases_[node - 1]->wait_ready(Duration::seconds(60)).ok());
  }
  enough = true;
  for (std::thread& counter : counters) {
    counter.join();
  }
  int64_t stored = 0;
  for (int i = 0; i < 4; ++i) {
    stored += std::stoll(client->get("count" + std::to_string(i)).wait()->value);
  }
  EXPECT_EQ(stored, counted);
}

}  // namespace
}  // namespace quorate
