// SPDX-License-Identifier: Apache-2.0
// Load on queues: producers and consumers over real sockets, looked after by one thread. It counts
// each message by its number: whether it came, and how often.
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
  MakeWire wire;               // one for each client
  std::string name = "bench";  // of the queues, before their number
  // Clients of queue n connect to ports[n % ports.size()], and to the next one if that is lost.
  std::vector<uint16_t> ports;
  uint32_t producers = 50;
  uint32_t consumers = 100;
  uint32_t queues = 10;
  uint32_t batch = 1;  // messages in a request, at most
  uint32_t lease_seconds = 30;
  // Requests a second that are due at even distances, whether or not those before are answered;
  // zero: each client asks again at once.
  double per_second = 0;
  // Put in before the measurement. Consumers then keep the rate of the producers, and always find
  // something; without it they wait for messages.
  uint32_t stock = 0;
  bool keep = false;   // ends when the stock is there: nobody takes anything
  bool names = false;  // messages have ids, so that producers may repeat what was not answered
  double seconds = 3;  // producers stop then; the run ends when all messages are acknowledged
  // Harms a server, after a quarter of that time. Without it, an error, a lost connection or a
  // second delivery ends the run. Producers go on until each queue has delivered a later message.
  std::function<void()> fault = {};
};

struct QueueLoadResult {
  uint64_t sent = 0;          // messages whose sending was confirmed
  uint64_t settled = 0;       // messages whose acknowledgement was
  uint64_t delivered = 0;     // of those that were sent
  uint64_t doubles = 0;       // deliveries beyond the first of a message
  uint64_t cut = 0;           // connections that were lost
  double seconds = 0;         // from the first request to the last acknowledgement
  double longest_gap_ms = 0;  // between two deliveries of one queue, while producers send
  Histogram enqueue;          // ns from when a request to send was due to its answer
  Histogram dequeue;          // the same of requests to take, if there is a stock
  Histogram delivery;         // ns from when a message was due to be sent until a consumer has it
  [[nodiscard]] Proof proof() const { return {"messages delivered", delivered, sent}; }
  [[nodiscard]] double per_second() const {
    return seconds > 0 ? static_cast<double>(settled) / seconds : 0;
  }
};

[[nodiscard]] QueueLoadResult run_queue_load(const QueueLoadOptions& options);

}  // namespace quorate::bench
