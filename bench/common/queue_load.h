// SPDX-License-Identifier: Apache-2.0
// Queue workload: producers and consumers over real sockets, all on one thread. Messages are
// numbered, so that losses and duplicates are detected.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "bench/common/queue_protocol.h"
#include "bench/common/report.h"

namespace quorate::bench {

class QuorateStore;

struct QueueLoadOptions {
  QueueProtocolFactory make_protocol;  // creates the protocol encoder; called once for each client
  std::string name = "bench";          // prefix of the queue names
  // Clients of queue n connect to ports[n % ports.size()], and fail over to the next port.
  std::vector<uint16_t> ports;
  uint32_t producers = 50;
  uint32_t consumers = 100;
  uint32_t queues = 10;
  uint32_t batch = 1;  // maximum number of messages per request
  uint32_t lease_seconds = 30;
  // The request rate of an open-loop load. With 0, the load is a closed loop: each client sends its
  // next request as soon as it has a response.
  double per_second = 0;
  // The backlog: the number of messages to enqueue before the measurement starts. With a backlog,
  // consumers always find a message, so an open-loop load paces them at the producers' rate.
  // Without a backlog, consumers block until a message arrives.
  uint32_t backlog = 0;
  bool enqueue_only = false;  // only enqueue the `backlog` messages, and consume nothing
  // Give messages deduplication IDs, so that producers can retry safely.
  bool use_dedup_ids = false;
  double seconds = 3;  // how long producers send; consumers then drain the queues
  // An optional function that injects a server failure. It is called after a quarter of `seconds`.
  // Producers then continue at least until each queue has delivered a message that was sent after
  // the failure. Without `inject_fault`, any error, lost connection or duplicate delivery fails the
  // run.
  std::function<void()> inject_fault = {};
  // If set, this cluster must have counted every acknowledgement at the end. A protocol that
  // acknowledges with its next consume needs this check, because its last requests get no response.
  const QuorateStore* store = nullptr;
};

struct QueueLoadResult {
  uint64_t sent = 0;              // messages whose enqueue was confirmed
  uint64_t acknowledged = 0;      // messages whose acknowledgement was confirmed
  uint64_t delivered = 0;         // sent messages that were delivered at least once
  uint64_t duplicates = 0;        // duplicate deliveries
  uint64_t lost_connections = 0;  // connections that were lost
  double seconds = 0;             // from the first request to the last acknowledgement
  double longest_gap_ms = 0;  // longest pause between deliveries of a queue while producers send
  Histogram enqueue_latency;  // ns from when an enqueue was due until its response
  // Ns from when a consume was due until its response; needs a `backlog`.
  Histogram dequeue_latency;
  Histogram delivery_latency;  // ns from when a message was due to be sent until a consumer has it
  [[nodiscard]] WorkloadEvidence evidence() const {
    return {"messages delivered", delivered, sent};
  }
  [[nodiscard]] double per_second() const {
    if (seconds > 0) {
      return static_cast<double>(acknowledged) / seconds;
    }
    return 0;
  }
};

[[nodiscard]] QueueLoadResult run_queue_load(const QueueLoadOptions& options);
// Fails the run unless the queues of the load count `sent` acknowledged messages.
void require_acknowledged(const QuorateStore& store, const QueueLoadOptions& options,
                          uint64_t sent);

}  // namespace quorate::bench
