// SPDX-License-Identifier: Apache-2.0
#include "bench/common/load_plan.h"

#include <algorithm>

namespace quorate::bench {

LoadPlan LoadPlan::for_operations(uint64_t count) const {
  return {.target = target, .seconds = 0, .operations_max = count, .is_strict = is_strict};
}

LoadPlan loopback_plan(const std::vector<uint16_t>& ports, double seconds, double per_second) {
  LoadPlan plan = {.target = {}, .seconds = seconds, .per_second = per_second, .is_strict = true};
  for (const uint16_t port : ports) {
    plan.target.nodes.push_back({"127.0.0.1", port});
  }
  return plan;
}

bool LoadStats::has_passed() const { return std::ranges::all_of(checks, &LoadCheck::has_passed); }

uint64_t LoadStats::count() const {
  uint64_t sum = 0;
  for (const OperationStats& operation : operations) {
    sum += operation.count;
  }
  return sum;
}

Histogram LoadStats::latency() const {
  Histogram merged;
  for (const OperationStats& operation : operations) {
    merged.merge(operation.latency);
  }
  return merged;
}

}  // namespace quorate::bench
