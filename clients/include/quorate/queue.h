// SPDX-License-Identifier: Apache-2.0
// Queue: a client for a message queue in a remote cluster. A message is redelivered until a
// consumer acknowledges it.
//
//   quorate::Queue jobs(client, "jobs");
//   jobs.produce("resize 4711", {.key = "user-7"}).wait();
//
//   auto taken = jobs.consume({.limit = 32, .wait = 20s}).wait();
//   for (const quorate::QueueMessage& message : taken.value()) {
//     work(message.body);
//   }
//   jobs.ack(*taken).wait();
//
// A consumed message is leased to its consumer. Unless the consumer acknowledges the message or
// extends the lease in time, the message is delivered again: see docs/reference/queues.md.
//
// Calls work like those of a Client (client.h), which must outlive the queue. You can make them
// from any thread. Concurrent produce() calls share one command, and so do concurrent ack() calls.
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

// An optional field that you set must not be zero or empty (see keys.h).
struct ProduceOptions {
  std::optional<std::string> key = {};  // messages of one key are delivered in order, one at a time
  std::optional<std::string> id = {};   // later messages with the same id are ignored
  uint64_t priority = 0;                // 0 to 9; larger ones are delivered first
  Duration delay = {};
  std::optional<Duration> ttl = {};  // without it, the setting of the queue applies
  QueueHeaders headers = {};
  std::optional<Fence> fence = {};
  std::optional<std::string> idempotency_key = {};
  std::optional<Duration> timeout = {};
};

struct ConsumeOptions {
  uint64_t limit = 1;
  std::optional<Duration> lease = {};  // without it, the setting of the queue applies
  Duration wait = {};                  // how long to wait for the first message
  std::optional<Fence> fence = {};
  // Messages to acknowledge in the same request. Those whose receipts are stale are skipped. Such a
  // call may overtake earlier calls that have not completed.
  const std::vector<QueueMessage>* ack = nullptr;
};

// Settings without a value stay unchanged.
struct QueueSettings {
  std::optional<uint64_t> partitions = {};  // can be set only while the queue is empty
  std::optional<Duration> lease = {};
  std::optional<uint64_t> deliveries_max = {};  // may be kUnlimited
  std::optional<Duration> ttl = {};             // with Duration::max(), messages do not expire
  std::optional<uint64_t> messages_max = {};    // may be kUnlimited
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

  // Adds a message, and returns its id once a majority of the replicas have it on disk. For high
  // throughput, start many calls before you wait for them, or use produce_many().
  Pending<uint64_t> produce(std::string_view body, const ProduceOptions& options = {});
  // Adds the messages atomically, and returns their ids.
  Pending<std::vector<uint64_t>> produce_many(const std::vector<std::string>& bodies,
                                              const WriteOptions& options = {});
  // Returns an empty list if no message arrived in time. A call that waits uses its own connection,
  // so that it does not block others.
  using Messages = std::vector<QueueMessage>;
  Pending<Messages> consume(const ConsumeOptions& options = {});

  // ack(), nack() and extend() return how many of the messages were still leased to this consumer.
  // If none was, they fail with kLeaseLost.
  Pending<uint64_t> ack(const Messages& messages, const WriteOptions& options = {});
  Pending<uint64_t> ack(const QueueMessage& message, const WriteOptions& options = {});
  // Returns the messages to the queue, to be delivered again, now or after a delay.
  Pending<uint64_t> nack(const Messages& messages, Duration delay = {},
                         const WriteOptions& options = {});
  // Restarts the lease of the messages. Without `lease`, the setting of the queue applies.
  Pending<uint64_t> extend(const Messages& messages, std::optional<Duration> lease = {},
                           const WriteOptions& options = {});

  // Applies the settings, and creates the queue if it does not exist.
  Pending<void> configure(const QueueSettings& settings);
  // Returns each partition of the queue with its Raft group, its leader and its message counts.
  Pending<std::vector<QueuePartition>> partitions();

 private:
  Client& client_;
  const std::string name_;
};

}  // namespace quorate
