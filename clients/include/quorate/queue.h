// SPDX-License-Identifier: Apache-2.0
// Queue: a client for a message queue in a remote cluster. A message is redelivered until a
// receiver acknowledges it.
//
//   quorate::Queue jobs(client, "jobs");
//   jobs.send("resize 4711", {.key = "user-7"}).wait();
//
//   auto taken = jobs.receive({.limit = 32, .wait = quorate::Duration::seconds(20)}).wait();
//   for (const quorate::QueueMessage& message : taken.value()) {
//     work(message.body);
//   }
//   jobs.ack(*taken).wait();
//
// A received message is leased to its receiver. Unless the receiver acknowledges the message or
// extends the lease in time, the message is delivered again: see docs/reference/queues.md.
//
// Calls work like those of a Client (client.h), which must outlive the queue. You can make them
// from any thread. Concurrent send() calls share one command, and so do concurrent ack() calls.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "quorate/client.h"

namespace quorate {

using QueueHeaders = std::vector<std::pair<std::string, std::string>>;

struct QueueMessage {
  std::string receipt = {};  // valid until the message is delivered again
  uint64_t id = 0;           // grows within the queue
  std::string body = {};
  std::string key = {};
  QueueHeaders headers = {};
  uint64_t priority = 0;
  uint64_t deliveries = 0;  // including this delivery
  int64_t produced_at_ms = 0;
};

// The option structs below hold only pointers and views, so they have trivial destructors. This
// matters because some compilers destroy a temporary in a co_await expression twice.
struct SendOptions {
  std::string_view key = {};  // messages of one key are delivered in order, one at a time
  std::string_view id = {};   // deduplication id; later messages with the same id are ignored
  uint64_t priority = 0;      // 0 to 9; larger ones are delivered first
  Duration delay = {};
  Duration ttl = {};  // zero: the default of the queue
  const QueueHeaders* headers = nullptr;
  const Fence* fence = nullptr;
};

struct ReceiveOptions {
  uint64_t limit = 1;
  Duration lease = {};  // zero: the default of the queue
  Duration wait = {};   // how long to wait for the first message; zero: do not wait
  const Fence* fence = nullptr;
  // Messages to acknowledge in the same request. Those whose receipts are stale are skipped. Such a
  // call may overtake earlier calls that have not completed.
  const std::vector<QueueMessage>* ack = nullptr;
};

// Settings without a value stay unchanged.
struct QueueSettings {
  std::optional<uint64_t> partitions = {};  // can be set only while the queue is empty
  std::optional<Duration> lease = {};
  std::optional<uint64_t> deliveries_max = {};
  std::optional<Duration> ttl = {};
  std::optional<uint64_t> messages_max = {};
  std::optional<bool> paused = {};
};

struct QueuePartition {
  uint64_t partition = 0;
  uint64_t group = 0;
  uint64_t node = 0;  // the leader of the group
  uint64_t waiting = 0;
  uint64_t in_flight = 0;
};

class Queue {
 public:
  Queue(Client& client, std::string name) : client_(client), name_(std::move(name)) {}
  [[nodiscard]] const std::string& name() const { return name_; }

  // Sends a message, and returns its id once a majority of the replicas have it on disk. For high
  // throughput, start many calls before you wait for them, or use send_many().
  [[nodiscard]] Pending<uint64_t> send(std::string_view body, const SendOptions& options = {});
  // Sends the messages atomically, and returns their ids.
  [[nodiscard]] Pending<std::vector<uint64_t>> send_many(const std::vector<std::string>& bodies,
                                                         const Fence* fence = nullptr);
  // Returns an empty list if no message arrived in time. A call that waits uses a connection of its
  // own, so that it does not block others.
  [[nodiscard]] Pending<std::vector<QueueMessage>> receive(const ReceiveOptions& options = {});

  // ack(), nack() and extend() return how many of the messages were still leased to this receiver.
  // If none was, they fail with lease_lost. In a coroutine, pass the list as a named variable,
  // because some compilers destroy a temporary in a co_await expression twice.
  using Messages = std::vector<QueueMessage>;
  [[nodiscard]] Pending<uint64_t> ack(const Messages& messages, const Fence* fence = nullptr);
  [[nodiscard]] Pending<uint64_t> ack(const QueueMessage& message, const Fence* fence = nullptr);
  // Returns the messages to the queue, to be delivered again, now or after a delay.
  [[nodiscard]] Pending<uint64_t> nack(const Messages& messages, Duration delay = {},
                                       const Fence* fence = nullptr);
  // Restarts the lease of the messages with the duration `lease`. Zero means the queue's default.
  [[nodiscard]] Pending<uint64_t> extend(const Messages& messages, Duration lease = {},
                                         const Fence* fence = nullptr);

  // Applies the settings, and creates the queue if it does not exist. The result is true or an
  // error, never false.
  [[nodiscard]] Pending<bool> configure(const QueueSettings& settings);
  // Returns each partition of the queue with its Raft group, its leader and its message counts.
  [[nodiscard]] Pending<std::vector<QueuePartition>> partitions();

 private:
  Client& client_;
  const std::string name_;
};

}  // namespace quorate
