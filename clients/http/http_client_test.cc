// SPDX-License-Identifier: Apache-2.0
// Tests when HttpClient stops retrying, and which error it then reports.
#include "clients/http/http_client.h"

#include <gtest/gtest.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <chrono>
#include <memory>
#include <semaphore>
#include <string>
#include <thread>

#include "clients/http/connection.h"
#include "clients/http/node_discovery.h"
#include "testing/listener.h"

namespace quorate::client {
namespace {

constexpr std::chrono::hours kForever(24);

// Accepts a connection, and reads the head of its request.
int accept_request(const testing::LoopbackListener& listener) {
  const int connection = accept(listener.socket, nullptr, nullptr);
  std::string head;
  char byte = 0;
  while (!head.ends_with("\r\n\r\n") && recv(connection, &byte, 1, 0) == 1) {
    head += byte;
  }
  return connection;
}

void respond_and_close(int connection, const std::string& status) {
  const std::string response =
      "HTTP/1.1 " + status + "\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
  (void)send(connection, response.data(), response.size(), MSG_NOSIGNAL);
  close(connection);
}

void refuse_one_request(const testing::LoopbackListener& listener) {
  respond_and_close(accept_request(listener), "503 Service Unavailable");
}

// Returns the state of a program whose first checks are over, so that a test sees only later ones.
std::shared_ptr<NodeDiscovery> after_first_checks() {
  auto discovery = std::make_shared<NodeDiscovery>();
  discovery->avoided_nodes.await_first_node(
      {"any"}, [](const auto&, const auto&) { return std::string(); }, kForever,
      [](const auto&, const auto&) {});
  return discovery;
}

// The check of a silent node never ends, and neither would a wait for it.
TEST(http_client, the_first_call_does_not_wait_for_the_checks_of_a_silent_minority) {
  AvoidedNodes avoided;
  const auto check = [](const std::string& node,
                        const std::stop_token& stop) -> std::optional<std::string> {
    if (!node.starts_with("silent")) {
      return "ours";
    }
    std::binary_semaphore stopped(0);
    const std::stop_callback on_stop(stop, [&stopped] { stopped.release(); });
    stopped.acquire();
    return std::nullopt;
  };
  std::string chosen;
  avoided.await_first_node({"silent1", "silent2", "a", "b", "c"}, check, kForever,
                           [&](const auto& node, const auto& id) { chosen = node + " of " + id; });
  EXPECT_EQ(chosen, "a of ours");
  EXPECT_TRUE(avoided.contains("silent1") && avoided.contains("silent2"));
  EXPECT_FALSE(avoided.contains("a"));
}

TEST(http_client, a_slow_first_node_is_kept_if_the_wait_for_its_check_runs_out) {
  AvoidedNodes avoided;
  const auto check = [](const std::string& node, const std::stop_token& stop) {
    std::counting_semaphore<> stopped(node == "slow" ? 0 : 1);
    const std::stop_callback on_stop(stop, [&stopped] { stopped.release(); });
    stopped.acquire();
    return std::optional(node);
  };
  std::string chosen;
  // A repeated address counts once, so it has no majority.
  avoided.await_first_node({"slow", "foreign", "foreign"}, check, 4 * kFirstNodeHeadStart,
                           [&](const auto& node, const auto&) { chosen = node; });
  EXPECT_EQ(chosen, "slow");
  EXPECT_FALSE(avoided.contains("slow"));
}

TEST(http_client, a_later_address_is_chosen_only_with_a_majority_or_after_the_earlier_ones_fail) {
  const FirstCheck pending;
  const FirstCheck failed = {FirstCheck::State::kFailed};
  const FirstCheck unnamed = {FirstCheck::State::kPassed};
  const FirstCheck ours = {FirstCheck::State::kPassed, "ours"};
  const FirstCheck foreign = {FirstCheck::State::kPassed, "foreign"};
  const auto choose = [](std::vector<FirstCheck> checks) {
    const FirstChoice choice = choose_first_node(checks);
    return choice.is_final ? std::optional(choice.node) : std::nullopt;
  };
  EXPECT_EQ(choose({pending, foreign}), std::nullopt);
  EXPECT_EQ(choose({pending, foreign, ours}), std::nullopt);
  EXPECT_EQ(choose({pending, unnamed, unnamed}), std::nullopt);
  EXPECT_EQ(choose({ours, pending, pending}), 0u);
  EXPECT_EQ(choose({failed, ours, pending}), 1u);
  EXPECT_EQ(choose({pending, foreign, ours, ours, ours}), 2u);
  EXPECT_EQ(choose({failed, failed}), 0u);
  // After a failure, the next address must wait while another cluster could get a majority.
  EXPECT_EQ(choose({failed, foreign, pending, pending, pending}), std::nullopt);
  EXPECT_EQ(choose({failed, foreign, ours, ours, pending}), std::nullopt);
  EXPECT_EQ(choose({failed, foreign, ours, ours, ours}), 2u);
  EXPECT_EQ(choose({failed, ours, ours, pending, pending}), 1u);
}

// Nothing else would end this attempt. A program's exit waits for its first checks.
TEST(http_client, another_thread_can_abort_an_attempt_at_a_silent_node) {
  const testing::LoopbackListener silent;
  const std::unique_ptr<Connection> connection = make_connection({}, silent.address);
  int accepted = -1;
  std::thread other([&] {
    accepted = accept_request(silent);
    connection->abort();
  });
  const SendOutcome outcome = connection->attempt({.target = "/readyz"}, Duration::seconds(86'400));
  other.join();
  close(accepted);
  EXPECT_EQ(outcome.progress, SendProgress::kSent);
}

// A Redis port is a permanent error of one address, like a wrong certificate.
TEST(http_client, a_permanent_error_of_one_address_does_not_end_the_retries_at_the_others) {
  const testing::LoopbackListener restarting;
  const testing::LoopbackListener redis;
  std::thread nodes([&] {
    close(accept_request(restarting));
    const int connection = accept_request(redis);
    constexpr std::string_view kError = "-ERR unknown command\r\n\r\n";
    (void)send(connection, kError.data(), kError.size(), MSG_NOSIGNAL);
    close(connection);
    respond_and_close(accept_request(restarting), "200 OK");
  });
  HttpClient client({.nodes = {restarting.address, redis.address},
                     .timeout = Duration::seconds(60),
                     .discovery = after_first_checks()});
  const Result<HttpResponse> response = client.call({.target = "/v1/kv/a", .idempotent = true});
  shutdown(restarting.socket, SHUT_RDWR);
  nodes.join();
  EXPECT_TRUE(response.ok()) << response.status().to_string();
}

TEST(http_client, a_call_stays_at_an_unready_node_while_no_other_node_is_ready) {
  const testing::LoopbackListener busy;
  const testing::LoopbackListener other;
  std::thread nodes([&] {
    const int call = accept_request(busy);
    for (int checks = 0; checks < 2; ++checks) {
      refuse_one_request(busy);
      refuse_one_request(other);
    }
    respond_and_close(call, "200 OK");
  });
  HttpClient client({.nodes = {busy.address, other.address},
                     .timeout = Duration::seconds(60),
                     .attempt_timeout = Duration::seconds(60),
                     .discovery = after_first_checks()});
  const Result<HttpResponse> response = client.call({.target = "/v1/kv/a", .idempotent = true});
  nodes.join();
  EXPECT_EQ(response.value().attempts, 1);
}

TEST(http_client, an_attempt_begins_no_health_check_that_would_outlast_it) {
  const testing::LoopbackListener silent;
  const testing::LoopbackListener other;
  HttpClient client({.nodes = {silent.address, other.address},
                     .timeout = Duration::millis(900),
                     .discovery = after_first_checks()});
  EXPECT_FALSE(client.call({.method = "POST", .target = "/v1/kv/a"}).ok());
  close(accept_request(silent));
  pollfd health_check = {silent.socket, POLLIN, 0};
  EXPECT_EQ(poll(&health_check, 1, 0), 0);
}

// The node does not respond to a second attempt, so a retry would make the outcome unknown.
TEST(http_client, a_refused_write_is_not_retried_just_before_its_deadline) {
  const testing::LoopbackListener listener;
  std::thread node([&listener] { refuse_one_request(listener); });
  Options options;
  options.nodes = {listener.address};
  options.timeout = Duration::millis(2'500);
  // This callback delays the retry until only the last fifth of the timeout is left.
  options.on_retry = [](const Status&, Duration since) {
    std::this_thread::sleep_for(std::chrono::nanoseconds((Duration::seconds(2) - since).nanos()));
  };
  HttpClient client(options);
  const Result<HttpResponse> response = client.call({.method = "PUT", .target = "/v1/kv/a"});
  shutdown(listener.socket, SHUT_RDWR);
  node.join();
  EXPECT_EQ(response.status().code(), Code::kUnavailable) << response.status().to_string();
}

}  // namespace
}  // namespace quorate::client
