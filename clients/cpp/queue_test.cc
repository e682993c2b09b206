// SPDX-License-Identifier: Apache-2.0
// Tests of the queue client against real nodes that are stopped and restarted.
#include "quorate/queue.h"

#include <unistd.h>

#include <chrono>
#include <functional>
#include <set>
#include <thread>

#include "clients/cpp/cluster_test.h"

namespace quorate {
namespace {

using Clock = std::chrono::steady_clock;

TEST_F(ClusterTest, the_queue_client_encodes_commands_and_decodes_their_replies) {
  const auto client = Client::connect({.nodes = {nodes_[1]}}).value();
  Queue jobs(*client, "jobs");
  const QueueHeaders headers = {{"type", "image"}, {"size", std::string("\0\xff", 2)}};
  const uint64_t first =
      jobs.produce("resize", {.key = "k", .id = "1", .priority = 3, .headers = headers})
          .wait()
          .value();
  EXPECT_EQ(jobs.produce("resize", {.key = "k", .id = "1"}).wait().value(), first) << "it is known";
  EXPECT_EQ(jobs.produce_many({"a", "b", ""}).wait().value(),
            (std::vector<uint64_t>{first + 1, first + 2, first + 3}));

  const Queue::Messages taken = jobs.consume({.limit = 10}).wait().value();
  ASSERT_EQ(taken.size(), 4u);
  const QueueMessage& message = taken.front();
  EXPECT_EQ(message.body, "resize");
  EXPECT_EQ(message.key, "k");
  EXPECT_EQ(message.headers, headers);
  EXPECT_EQ(message.id, first);
  EXPECT_EQ(message.priority, 3u);
  EXPECT_EQ(message.deliveries, 1u);
  EXPECT_GT(message.produced_at_ms, 0);

  EXPECT_EQ(jobs.extend(taken, Duration::seconds(60)).wait().value(), 4u);
  EXPECT_EQ(jobs.ack(message).wait().value(), 1u);
  EXPECT_EQ(jobs.ack(message).wait().status().code(), Code::kLeaseLost);
  EXPECT_EQ(jobs.nack({taken[1], taken[2]}).wait().value(), 2u);
  const Queue::Messages again = jobs.consume({.limit = 10}).wait().value();
  ASSERT_EQ(again.size(), 2u);
  EXPECT_EQ(again[0].deliveries, 2u);
  EXPECT_EQ(jobs.ack({taken[3], again[0], again[1]}).wait().value(), 3u);
  EXPECT_TRUE(jobs.consume().wait().value().empty());
}

// Runs `start` on the client's I/O thread, so that the calls that it starts are batched.
Task<> start_together(Client& client, std::function<void()> start) {
  // Clang assumes that std::this_thread::get_id() is constant, even across a co_await.
  for (const pid_t caller = gettid(); gettid() == caller;) {
    (void)co_await client.get("any");
  }
  start();
}

TEST_F(ClusterTest, batched_queue_calls_keep_their_order_and_their_own_results) {
  const auto client = Client::connect({.nodes = nodes_}).value();
  Queue jobs(*client, "batched");
  ASSERT_TRUE(jobs.configure({.messages_max = 4}).wait().ok());
  std::vector<Pending<uint64_t>> calls;
  EXPECT_TRUE(start_together(*client,
                             [&] {
                               calls = {jobs.produce("a"), jobs.produce("b", {.key = "k"}),
                                        jobs.produce("x", {.priority = 10}), jobs.produce("c")};
                             })
                  .wait()
                  .ok());
  EXPECT_EQ(calls[0].wait().value(), 1u);
  EXPECT_EQ(calls[1].wait().value(), 2u);
  EXPECT_EQ(calls[2].wait().status().code(), Code::kInvalidArgument);
  EXPECT_EQ(calls[3].wait().value(), 3u);
  EXPECT_TRUE(
      start_together(*client, [&] { calls = {jobs.produce("d"), jobs.produce("too many")}; })
          .wait()
          .ok());
  EXPECT_EQ(calls[0].wait().value(), 4u);
  EXPECT_EQ(calls[1].wait().status().code(), Code::kResourceExhausted);

  const Queue::Messages taken = jobs.consume({.limit = 3}).wait().value();
  EXPECT_EQ(taken.at(1).key, "k");
  EXPECT_TRUE(
      start_together(
          *client,
          [&] { calls = {jobs.ack(taken[0]), jobs.ack(taken[0]), jobs.ack({taken[0], taken[1]})}; })
          .wait()
          .ok());
  EXPECT_EQ(calls[0].wait().value(), 1u);
  EXPECT_EQ(calls[1].wait().status().code(), Code::kLeaseLost);
  EXPECT_EQ(calls[2].wait().value(), 1u);

  const auto last = jobs.consume({.wait = Duration::seconds(9), .ack = &taken}).wait().value();
  EXPECT_EQ(last.at(0).body, "d");
  EXPECT_TRUE(jobs.consume({.wait = Duration::millis(20), .ack = &last}).wait().value().empty());
  EXPECT_EQ(jobs.partitions().wait().value().at(0).in_flight, 0u);
}

TEST_F(ClusterTest, a_later_send_does_not_overtake_a_refused_batch) {
  const auto client = Client::connect({.nodes = nodes_}).value();
  Queue jobs(*client, "ordered");
  ASSERT_TRUE(jobs.produce("first").wait().ok());
  std::vector<Pending<uint64_t>> calls;
  EXPECT_TRUE(
      start_together(
          *client, [&] { calls = {jobs.produce("a"), jobs.produce("invalid", {.priority = 10})}; })
          .wait()
          .ok());
  EXPECT_EQ(jobs.produce("b", {.key = "k"}).wait().value(), 3u);
  EXPECT_EQ(calls[0].wait().value(), 2u);
}

TEST_F(ClusterTest, a_blocking_consume_does_not_block_other_calls_of_the_client) {
  const auto client = Client::connect({.nodes = nodes_}).value();
  Queue jobs(*client, "jobs");
  const auto begun = Clock::now();
  EXPECT_TRUE(jobs.consume({.wait = Duration::millis(50)}).wait().value().empty());
  EXPECT_GE(Clock::now() - begun, std::chrono::milliseconds(50));

  Pending<Queue::Messages> waiting = jobs.consume({.wait = Duration::seconds(30)});
  const uint64_t id = jobs.produce("now").wait().value();  // not blocked by the pending receive
  const Queue::Messages taken = waiting.wait().value();
  ASSERT_EQ(taken.size(), 1u);
  EXPECT_EQ(taken[0].id, id);
  EXPECT_LT(Clock::now() - begun, std::chrono::seconds(20));
}

TEST_F(ClusterTest, queue_client_splits_a_queue_and_sees_its_partitions) {
  const auto client = Client::connect({.nodes = nodes_}).value();
  Queue jobs(*client, "split");
  ASSERT_TRUE(jobs.configure({.partitions = 2, .lease = Duration::seconds(60)}).wait().ok());
  std::set<std::string> sent;
  for (int key = 0; key < 20; ++key) {
    const std::string name = std::to_string(key);
    ASSERT_TRUE(jobs.produce(name, {.key = name}).wait().ok());
    sent.insert(name);
  }
  EXPECT_EQ(Queue(*client, "none").partitions().wait().status().code(), Code::kNotFound);
  const std::vector<QueuePartition> partitions = jobs.partitions().wait().value();
  ASSERT_EQ(partitions.size(), 2u);
  EXPECT_NE(partitions[0].group, partitions[1].group);
  EXPECT_EQ(partitions[0].waiting + partitions[1].waiting, 20u);
  EXPECT_GT(partitions[0].waiting, 0u);
  EXPECT_GT(partitions[1].waiting, 0u);
  while (!sent.empty()) {
    const Queue::Messages taken = jobs.consume({.limit = 50}).wait().value();
    ASSERT_FALSE(taken.empty());
    EXPECT_EQ(jobs.ack(taken).wait().value(), taken.size());
    for (const QueueMessage& message : taken) {
      EXPECT_EQ(sent.erase(message.body), 1u);
    }
  }
  EXPECT_EQ(jobs.configure({.partitions = 3}).wait().code(), Code::kPreconditionFailed);
}

// Once a client has used a fence with a larger token, requests of earlier holders are rejected.
TEST_F(ClusterTest, a_queue_call_with_a_stale_fencing_token_is_refused) {
  const auto client = Client::connect({.nodes = nodes_}).value();
  Queue jobs(*client, "jobs");
  const Fence older{"worker", 7};
  const Fence newer{"worker", 8};
  EXPECT_TRUE(jobs.produce_many({"a", "b"}).wait().ok());
  const Queue::Messages taken = jobs.consume({.fence = older}).wait().value();
  ASSERT_EQ(taken.size(), 1u);
  EXPECT_EQ(jobs.consume({.fence = newer}).wait().value().size(), 1u);
  EXPECT_EQ(jobs.consume({.fence = Fence()}).wait().status().code(), Code::kInvalidArgument);
  EXPECT_EQ(jobs.ack(taken, {.fence = older}).wait().status().code(), Code::kPreconditionFailed);
  EXPECT_EQ(jobs.consume({.fence = older}).wait().status().code(), Code::kPreconditionFailed);
}

TEST_F(ClusterTest, the_queue_client_loses_no_message_while_nodes_restart) {
  const auto client = Client::connect({.nodes = nodes_, .timeout = Duration::seconds(30)}).value();
  Queue jobs(*client, "jobs");
  constexpr uint64_t kMessages = 2'000;
  std::thread producer([&] {
    for (uint64_t number = 0; number < kMessages; ++number) {
      const std::string text = std::to_string(number);
      const Result<uint64_t> sent = jobs.produce(text, {.id = text}).wait();
      EXPECT_TRUE(sent.ok()) << sent.status().to_string();
    }
  });
  std::thread operators([&] {
    for (const uint32_t node : {1u, 2u, 3u}) {
      close(node);
      open(node);
      EXPECT_TRUE(databases_[node - 1]->wait_ready(Duration::seconds(60)).ok());
    }
  });
  std::set<std::string> received;
  const auto end = Clock::now() + std::chrono::seconds(100);
  while (received.size() < kMessages && Clock::now() < end) {
    const Result<Queue::Messages> taken =
        jobs.consume({.limit = 32, .lease = Duration::seconds(2), .wait = Duration::seconds(3)})
            .wait();
    if (!taken.ok() || taken->empty()) {
      continue;
    }
    for (const QueueMessage& message : *taken) {
      received.insert(message.body);
    }
    (void)jobs.ack(*taken).wait();
  }
  producer.join();
  operators.join();
  EXPECT_EQ(received.size(), kMessages);
}

}  // namespace
}  // namespace quorate
