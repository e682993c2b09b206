// SPDX-License-Identifier: Apache-2.0
// Queue workload: producers and consumers. Messages are numbered, so that losses and duplicates are
// detected.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "bench/common/load_driver.h"
#include "bench/common/queue_protocol.h"
#include "bench/common/report.h"

namespace quorate::bench {

class QuorateStore;

// Returns the names `prefix`-0, `prefix`-1 and so on.
[[nodiscard]] std::vector<std::string> numbered_queues(const std::string& prefix,
                                                       uint32_t count = 10);

// The numbers are those of the MESI report.
struct QueueLoadOptions {
  // Its rate is that of the enqueues. When its time is over, the consumers drain the queues.
  LoadPlan plan;
  QueueProtocolFactory make_protocol;  // is called once for each client
  std::vector<std::string> queues = numbered_queues("bench");
  // If false, all clients of queue n use node n. If true, they are spread over all nodes.
  bool spreads_clients = false;
  uint32_t producers = 50;
  uint32_t consumers = 100;
  uint32_t batch = 1;  // maximum number of messages per request
  uint32_t lease_seconds = 30;
  // The number of messages to enqueue before the measurement starts. With a backlog, consumers
  // always find a message, so a fixed rate paces them too. Without one, they block until a message
  // arrives.
  uint32_t backlog = 0;
  bool enqueue_only = false;          // only enqueue the `backlog` messages, and consume nothing
  uint64_t backlog_max = UINT64_MAX;  // producers wait while so many messages are undelivered
  bool use_dedup_ids = false;         // a producer's retry then adds no duplicate
  // Asks the server whether all queues are empty. A message that has not arrived by then is lost.
  // Without this function, the load ends once every message has arrived, and may leave the last
  // ones unacknowledged.
  std::function<bool()> is_drained = {};
};

struct QueueLoadResult : LoadStats {
  // The latency of a delivery counts from when the message was due to be sent. Dequeues are
  // measured only with a backlog.
  enum Operation : size_t { kEnqueue, kDeliver, kDequeue };

  uint64_t sent = 0;        // messages whose enqueue was confirmed
  uint64_t delivered = 0;   // those of them that were delivered at least once
  uint64_t duplicates = 0;  // further deliveries

  [[nodiscard]] WorkloadEvidence evidence() const {
    return {"messages delivered", delivered, sent};
  }
  [[nodiscard]] double per_second() const { return rate_of(operations[kDeliver].count); }
  [[nodiscard]] const Histogram& latency_of(Operation operation) const {
    return operations[operation].latency;
  }
};

[[nodiscard]] QueueLoadResult run_queue_load(const QueueLoadOptions& options);
// Returns a function for QueueLoadOptions::is_drained.
[[nodiscard]] std::function<bool()> drained_check(const QuorateStore& store,
                                                  const std::vector<std::string>& queues);

}  // namespace quorate::bench
