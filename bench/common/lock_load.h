// SPDX-License-Identifier: Apache-2.0
// Lock workload: clients acquire and release locks over real sockets, all on one thread. It also
// simulates the protected resource, and fails the run if mutual exclusion is violated.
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
  std::vector<uint16_t> ports;  // clients are spread over them, and fail over
  uint32_t clients = 100;
  uint32_t resources = 50;
  uint32_t domains = 1;  // lock domains for the resources; RESP only
  uint32_t shared_percent = 60;
  bool own_resource = false;  // client i takes resource i and no other
  uint32_t hold_ms = 0;       // how long a client holds a lock
  double seconds = 3;
  std::string name = "bench";  // prefix for resource and owner names
  // Injects a server failure after a quarter of the time. Requests may fail only after that. The
  // load continues until a later request is granted.
  std::function<void()> fault = {};
};

struct LockLoadResult {
  uint64_t operations = 0;  // completed acquires and releases
  uint64_t grants = 0;
  double seconds = 0;
  double longest_gap_ms = 0;  // between two grants
  Histogram operation;        // ns from request to response
  Histogram acquire;
  Histogram release;
  Histogram hand_over;  // from sending a release to the waiter's grant
  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

[[nodiscard]] LockLoadResult run_lock_load(const LockLoadOptions& options);

// Creates a deadlock: two owners on different nodes each hold one lock and request the other's. The
// second lock is in `domain`. Returns the milliseconds until one owner was rejected, or nullopt
// unless the other then got its lock.
[[nodiscard]] std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                                  const std::string& domain);

}  // namespace quorate::bench
