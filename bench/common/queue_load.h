// SPDX-License-Identifier: Apache-2.0
// Queue workload: producers and consumers over real sockets, all on one thread. Messages are
// numbered, so that losses and duplicates are detected.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "bench/common/queue_wire.h"
#include "bench/common/report.h"

namespace quorate::bench {

struct QueueLoadOptions {
  MakeWire wire;               // called once for each client
  std::string name = "bench";  // prefix of the queue names
  // Clients of queue n connect to ports[n % ports.size()], and fail over to the next port.
  std::vector<uint16_t> ports;
  uint32_t producers = 50;
  uint32_t consumers = 100;
  uint32_t queues = 10;
  uint32_t batch = 1;  // maximum number of messages per request
  uint32_t lease_seconds = 30;
  // If not zero, an open-loop load of this many requests per second. Zero: a closed loop.
  double per_second = 0;
  // Number of messages enqueued before the measurement. Consumers then follow the producers' rate
  // and always find a message. Without a stock, they wait for messages.
  uint32_t stock = 0;
  bool keep = false;   // stop after enqueuing the stock; consume nothing
  bool names = false;  // give messages IDs, so that producers can retry safely
  double seconds = 3;  // producers stop then; the run ends when all messages are acknowledged
  // Injects a server failure after a quarter of that time. Without it, an error, a lost connection
  // or a duplicate fails the run. Producers continue until each queue has delivered a later
  // message.
  std::function<void()> fault = {};
};

struct QueueLoadResult {
  uint64_t sent = 0;          // messages whose enqueue was confirmed
  uint64_t settled = 0;       // messages whose acknowledgement was confirmed
  uint64_t delivered = 0;     // sent messages that were delivered at least once
  uint64_t doubles = 0;       // duplicate deliveries
  uint64_t cut = 0;           // connections that were lost
  double seconds = 0;         // from the first request to the last acknowledgement
  double longest_gap_ms = 0;  // between two deliveries of one queue, while producers send
  Histogram enqueue;          // ns from an enqueue's due time to its response
  Histogram dequeue;          // the same for consume requests, if there is a stock
  Histogram delivery;         // ns from when a message was due to be sent until a consumer has it
  [[nodiscard]] Proof proof() const { return {"messages delivered", delivered, sent}; }
  [[nodiscard]] double per_second() const {
    return seconds > 0 ? static_cast<double>(settled) / seconds : 0;
  }
};

[[nodiscard]] QueueLoadResult run_queue_load(const QueueLoadOptions& options);

}  // namespace quorate::bench
