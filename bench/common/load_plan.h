// SPDX-License-Identifier: Apache-2.0
// LoadPlan says where a load runs and for how long, and LoadStats what it has measured. All loads
// share them, whether they run against a user's cluster or the servers of a benchmark.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "base/parse.h"
#include "bench/common/report.h"

struct ssl_ctx_st;

namespace quorate::bench {

struct LoadTarget {
  std::vector<Address> nodes;  // the ports for the protocol of the load
  std::shared_ptr<ssl_ctx_st> tls = {};
  std::string authorization = {};  // the value of that HTTP header; empty for none
  // Each new RESP connection sends these commands first.
  std::vector<std::vector<std::string>> login = {};
  // Returns the index of the node that leads a hash slot. Without this function, each client stays
  // at one node.
  std::function<std::optional<size_t>(uint16_t slot)> leader_of = {};
  // Returns true if a node is known not to respond. Its requests are then abandoned.
  std::function<bool(size_t node)> is_down = {};
  // The time limit of a request, in addition to the time for which it asks the server to wait.
  double timeout_seconds = kTimeoutSeconds;
};

enum class LoadPhase : uint8_t { kConnecting, kWarmingUp, kMeasuring, kEnded };

struct LoadProgress {
  LoadPhase phase = LoadPhase::kMeasuring;
  double seconds = 0;  // since the end of the warm-up
  double per_second = 0;
  uint64_t failures = 0;
};

struct LoadPlan {
  LoadTarget target;
  double seconds = 3;
  // The rate at which operations are due. With 0, each client starts its next operation as soon as
  // the previous one is complete.
  double per_second = 0;
  double warm_up_seconds = 0;
  uint64_t operations_max = UINT64_MAX;
  // If set, a failed check ends the process, and so does an error before `inject_fault`.
  bool is_strict = false;
  // Injects a server failure, after a quarter of `seconds`. The load then continues at least until
  // it has recovered.
  std::function<void()> inject_fault = {};
  std::function<bool()> is_interrupted = {};  // ends the measurement early
  // Is called when a phase begins, and with each point of the timeline.
  std::function<void(const LoadProgress&)> on_progress = {};

  // Returns the plan for some unmeasured operations on the same target, such as those of a check.
  [[nodiscard]] LoadPlan for_operations(uint64_t count) const;
};

// Returns a strict plan for servers on this host.
[[nodiscard]] LoadPlan loopback_plan(const std::vector<uint16_t>& ports, double seconds,
                                     double per_second = 0);

struct TimelinePoint {
  double seconds = 0;  // the end of its interval, from the beginning of the measurement
  double per_second = 0;
  double p50_ms = 0;
  double p99_ms = 0;
};

struct OperationStats {
  std::string name;
  uint64_t count = 0;  // completed during the measurement
  // Nanoseconds from when an operation was due. It includes those that were under way at the end.
  Histogram latency = {};
  std::vector<TimelinePoint> timeline = {};
};

struct LoadCheck {
  bool has_passed = false;
  std::string text;
};

struct LoadStats {
  std::vector<OperationStats> operations;
  Time::time_point begin = {};  // of the measurement
  double seconds = 0;
  uint64_t errors = 0;            // failed requests that had no effect
  uint64_t unknown_outcomes = 0;  // failed requests that may have had one
  std::string first_error = {};
  // The longest time in which an operation on some object was due, and none was completed.
  double longest_pause_ms = 0;
  double cpu_seconds = 0;  // of the load generator, during the measurement
  double busy_share = 0;   // of the time in which it was running or waiting for a CPU
  std::vector<LoadCheck> checks = {};
  std::vector<NamedValue> counters = {};  // further results, such as the number of duplicates

  [[nodiscard]] bool has_passed() const;
  [[nodiscard]] uint64_t count() const;  // of all operations
  [[nodiscard]] double rate_of(uint64_t completed) const {
    return seconds > 0 ? static_cast<double>(completed) / seconds : 0;
  }
  [[nodiscard]] Histogram latency() const;  // of all operations
};

}  // namespace quorate::bench
