// SPDX-License-Identifier: Apache-2.0
// Tests when a request, and especially a password, is sent to a node that the user did not name.
#include "clients/http/node_discovery.h"

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <memory>
#include <mutex>
#include <string>
#include <thread>

#include "testing/listener.h"

namespace quorate::client {
namespace {

// Responds to every request with the same body, and records the request headers.
class FakeNode {
 public:
  ~FakeNode() { stop(); }

  // `node` is the value of the header Quorate-Node, except for /healthz, where that is `self`.
  void name_nodes(std::string self, std::string node) {
    self_ = std::move(self);
    node_ = std::move(node);
  }
  void serve(const std::string& body) {
    thread_ = std::thread([this, body] {
      for (int one = accept(listener_.socket, nullptr, nullptr); one >= 0;
           one = accept(listener_.socket, nullptr, nullptr)) {
        answer(one, body);
        close(one);
      }
    });
  }
  void stop() {
    if (thread_.joinable()) {
      shutdown(listener_.socket, SHUT_RDWR);
      thread_.join();
    }
  }
  [[nodiscard]] const std::string& address() const { return listener_.address; }
  [[nodiscard]] std::string heads() const {
    const std::lock_guard lock(mutex_);
    return heads_;
  }

 private:
  void answer(int connection, const std::string& body) {
    std::string head;
    char piece[1'024];
    while (!head.contains("\r\n\r\n")) {
      const ssize_t count = recv(connection, piece, sizeof piece, 0);
      if (count <= 0) {
        return;
      }
      head.append(piece, static_cast<size_t>(count));
    }
    {
      const std::lock_guard lock(mutex_);
      heads_ += head;
    }
    const std::string response =
        "HTTP/1.1 200 OK\r\nQuorate-Node: " + (head.contains("/healthz") ? self_ : node_) +
        "\r\nConnection: close\r\nContent-Length: " + std::to_string(body.size()) + "\r\n\r\n" +
        body;
    (void)send(connection, response.data(), response.size(), MSG_NOSIGNAL);
  }

  const testing::LoopbackListener listener_;
  std::thread thread_;
  mutable std::mutex mutex_;
  std::string heads_;
  std::string self_;
  std::string node_;
};

// The configured node advertises a second node and then stops. Returns the requests that the second
// node received.
std::string sent_to_the_other(Options options) {
  FakeNode given;
  FakeNode other;
  const std::string status = R"({"cluster":"7","nodes":[{"http":")" + other.address() + R"("}]})";
  given.serve(status);
  other.serve(status);
  options.nodes = {given.address()};
  options.discovery = std::make_shared<NodeDiscovery>();
  HttpClient client(options);
  const auto has_learnt = [&given] { return given.heads().contains("/cluster/status"); };
  for (int tries = 0; tries < 3'000 && !has_learnt(); ++tries) {
    EXPECT_TRUE(client.call({.target = "/v1/kv/a", .idempotent = true}).ok());
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
  EXPECT_TRUE(has_learnt());
  given.stop();
  (void)client.call({.target = "/v1/kv/b", .idempotent = true});
  return other.heads();
}

TEST(other_nodes, are_used_when_no_given_node_responds) {
  EXPECT_NE(sent_to_the_other({}).find("/v1/kv/b"), std::string::npos);
}

TEST(other_nodes, get_no_password_or_token_unless_a_certificate_proves_who_they_are) {
  constexpr Duration kTimeout = Duration::seconds(1);
  EXPECT_EQ(sent_to_the_other({.timeout = kTimeout, .token = "secret"}), "");
  EXPECT_EQ(sent_to_the_other({.timeout = kTimeout, .user = "ann", .password = "secret"}), "");
}

TEST(leader_tracker, calls_move_to_the_leader_and_never_to_a_silent_address) {
  const testing::LoopbackListener silent;
  FakeNode given;
  FakeNode leader;
  const std::string status = R"({"cluster":"7","nodes":[{"http":")" + given.address() +
                             R"("},{"http":")" + silent.address + R"("},{"http":")" +
                             leader.address() + R"("}]})";
  given.name_nodes("1", "3");
  leader.name_nodes("3", "3");
  given.serve(status);
  leader.serve(status);
  const Options options = {.nodes = {given.address()},
                           .timeout = Duration::seconds(3'600),
                           .attempt_timeout = Duration::seconds(3'600),
                           .discovery = std::make_shared<NodeDiscovery>()};
  options.discovery->leader_tracker.enable();
  HttpClient client(options);
  std::string node;
  for (int tries = 0; tries < 12'000 && node != leader.address(); ++tries) {
    node = client.call({.method = "PUT", .target = "/v1/runs/a"}).value().node;
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
  EXPECT_EQ(node, leader.address());
  leader.stop();
  EXPECT_EQ(client.call({.target = "/v1/runs", .idempotent = true}).value().node, given.address());
}

// A write without an idempotency key would have an unknown outcome at a silent node.
TEST(avoided_nodes, the_first_call_is_not_sent_to_silent_addresses) {
  const testing::LoopbackListener first;
  const testing::LoopbackListener second;
  FakeNode other;
  other.serve("{}");
  const Options options = {.nodes = {first.address, second.address, other.address()},
                           .timeout = Duration::seconds(3'600)};
  bool has_succeeded = false;  // on a stalled host, the check of `other` may time out too
  for (int tries = 0; tries < 3 && !has_succeeded; ++tries) {
    has_succeeded = HttpClient(options).call({.method = "PUT", .target = "/v1/kv/a"}).ok();
  }
  EXPECT_TRUE(has_succeeded);
}

TEST(avoided_nodes, a_single_address_is_not_checked) {
  FakeNode balancer;
  balancer.serve("{}");
  EXPECT_TRUE(HttpClient({.nodes = {balancer.address()}}).call({.target = "/v1/kv/a"}).ok());
  EXPECT_FALSE(balancer.heads().contains("/readyz"));
}

// Returns the options of a program whose first node has responded once, and is silent now.
Options after_first_node_fell_silent(std::vector<std::string> nodes) {
  const Options options = {.nodes = std::move(nodes),
                           .timeout = Duration::seconds(3'600),
                           .attempt_timeout = Duration::seconds(3'600),
                           .discovery = std::make_shared<NodeDiscovery>()};
  options.discovery->avoided_nodes.await_first_node(
      {options.nodes.front()}, [](const auto&, const auto&) { return std::string(); },
      std::chrono::hours(1), [](const auto&, const auto&) {});
  return options;
}

// The timeouts are so long that only a health check can move the call.
TEST(avoided_nodes, a_call_leaves_a_silent_node_and_all_clients_of_the_program_avoid_it) {
  const testing::LoopbackListener silent;
  FakeNode other;
  other.serve("{}");
  const Options options = after_first_node_fell_silent({silent.address, other.address()});
  const HttpRequest read = {.target = "/v1/kv/a", .idempotent = true};
  EXPECT_EQ(HttpClient(options).call(read).value().node, other.address());
  EXPECT_EQ(HttpClient(options).call({.method = "PUT", .target = "/v1/kv/b"}).value().attempts, 1);
}

TEST(avoided_nodes, a_write_without_an_idempotency_key_is_not_repeated_after_a_silent_node) {
  const testing::LoopbackListener silent;
  FakeNode other;
  other.serve("{}");
  HttpClient client(after_first_node_fell_silent({silent.address, other.address()}));
  EXPECT_EQ(client.call({.method = "PUT", .target = "/v1/kv/a"}).status().code(),
            Code::kUnknownOutcome);
  EXPECT_FALSE(other.heads().contains("/v1/kv/a"));
  EXPECT_EQ(client.call({.method = "PUT", .target = "/v1/kv/b"}).value().node, other.address());
}

}  // namespace
}  // namespace quorate::client
