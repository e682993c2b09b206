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
  std::vector<uint16_t> ports;  // clients are spread over these, and try the next on a failure
  uint32_t clients = 100;
  uint32_t resources = 50;
  uint32_t domains = 1;  // number of lock namespaces to spread the resources over; RESP only
  uint32_t shared_percent = 60;
  bool resource_per_client = false;  // client i takes resource i and no other
  uint32_t hold_ms = 0;              // how long a client holds a lock
  double seconds = 3;
  double per_second = 0;  // acquires plus releases; 0: unlimited. Not together with `inject_fault`
  std::string name = "bench";  // prefix for resource and owner names
  // An optional function that injects a server failure. It is called after a quarter of `seconds`.
  // The load then continues at least until a request that was sent after the failure is granted.
  // Any request that fails before the injected failure fails the run.
  std::function<void()> inject_fault = {};
};

struct LockLoadResult {
  uint64_t operations = 0;  // completed acquires and releases
  uint64_t grants = 0;
  double seconds = 0;
  double longest_gap_ms = 0;    // the longest time between two consecutive grants
  Histogram operation_latency;  // latency of acquires and releases together, in nanoseconds
  Histogram acquire_latency;
  Histogram release_latency;
  // Nanoseconds from sending a release until a waiting client has the lock.
  Histogram handoff_latency;
  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

[[nodiscard]] LockLoadResult run_lock_load(const LockLoadOptions& options);

// Creates a deadlock: two owners on different nodes each hold one lock and request the other's. One
// lock is in the default lock domain, the other in `domain`. Returns the milliseconds until one
// owner gets a DEADLOCK error. Returns nullopt if there is no such error, or if the other owner
// does not get its lock afterwards.
[[nodiscard]] std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                                  const std::string& domain);

}  // namespace quorate::bench
