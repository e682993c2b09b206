// SPDX-License-Identifier: Apache-2.0
// Lock workload: clients acquire and release locks. It also simulates the protected resources, and
// checks that no lock has two conflicting holders.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "bench/common/load_driver.h"

namespace quorate::bench {

// The numbers are those of the MESI report.
struct LockLoadOptions {
  LoadPlan plan;  // its rate counts acquires plus releases
  LoadProtocol protocol = LoadProtocol::kResp;
  uint32_t clients = 100;
  uint32_t resources = 50;
  std::vector<uint32_t> domains = {0};  // the resources are spread over these lock domains
  uint32_t shared_percent = 60;
  bool resource_per_client = false;  // client i takes resource i and no other
  uint32_t hold_ms = 0;              // how long a client holds a lock
  std::string name = "bench";        // prefix for resource and owner names
};

struct LockLoadResult : LoadStats {
  enum Operation : size_t { kAcquire, kRelease };

  uint64_t grants = 0;
  // Nanoseconds from sending a release until a waiting client has the lock.
  Histogram handoff_latency = {};

  [[nodiscard]] double per_second() const { return rate_of(count()); }
  [[nodiscard]] const Histogram& acquire_latency() const { return operations[kAcquire].latency; }
  [[nodiscard]] const Histogram& release_latency() const { return operations[kRelease].latency; }
};

[[nodiscard]] LockLoadResult run_lock_load(const LockLoadOptions& options);

// Creates a deadlock: two owners on different nodes each hold one lock and request the other's. One
// lock is in the default lock domain, the other in `domain`. Returns the milliseconds until one
// owner gets a DEADLOCK error. Returns nullopt if there is no such error, or if the other owner
// does not get its lock afterwards.
[[nodiscard]] std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                                  const std::string& domain);

}  // namespace quorate::bench
