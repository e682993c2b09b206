// SPDX-License-Identifier: Apache-2.0
// Load on locks: clients over real sockets that acquire and release locks, all on one thread. It
// also simulates the resource that the locks protect, and ends the run if two clients are inside at
// once.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/histogram.h"

namespace quorate::bench {

enum class LockProtocol { kHttp, kResp };

struct LockLoadOptions {
  LockProtocol protocol = LockProtocol::kResp;
  std::vector<uint16_t> ports;  // clients are spread over them, and move on if one is lost
  uint32_t clients = 100;
  uint32_t resources = 50;
  uint32_t domains = 1;  // that share the resources; only by RESP
  uint32_t shared_percent = 60;
  bool own_resource = false;  // client i takes resource i and no other
  uint32_t hold_ms = 0;       // how long a client keeps what it was granted
  double seconds = 3;
  std::string name = "bench";  // of the resources and owners
  // Harms a server, after a quarter of the time. Only after that may a request fail. The load goes
  // on until a later request is granted.
  std::function<void()> fault = {};
};

struct LockLoadResult {
  uint64_t operations = 0;  // acquires and releases that were answered
  uint64_t grants = 0;
  double seconds = 0;
  double longest_gap_ms = 0;  // between two grants
  Histogram operation;        // ns from the request to its answer
  Histogram acquire;
  Histogram release;
  Histogram hand_over;  // from the release that was sent to the waiter's grant
  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

[[nodiscard]] LockLoadResult run_lock_load(const LockLoadOptions& options);

// Two owners at different ones of three nodes hold one lock each, and want the other's. The second
// lock is in `domain`. Returns the milliseconds until one was refused, if the other one then got
// its lock.
[[nodiscard]] std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                                  const std::string& domain);

}  // namespace quorate::bench
