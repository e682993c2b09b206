// SPDX-License-Identifier: Apache-2.0
// The six loads of `quorate bench`. Each creates its objects in a running cluster, and then runs
// the matching load of bench/common.
#pragma once

#include <boost/json/object.hpp>
#include <functional>
#include <span>
#include <string>
#include <vector>

#include "bench/common/load_plan.h"
#include "bench/measure/cluster_monitor.h"
#include "bench/measure/owned_objects.h"
#include "bench/measure/settings.h"

namespace quorate::bench {

struct WorkloadContext {
  const MeasureSettings& settings;
  client::HttpClient& http;
  const ClusterMonitor& cluster;
  OwnedObjects& objects;
  std::function<bool()> is_interrupted;
  // `step` is empty for a load that has only one.
  std::function<void(std::string_view step, const LoadProgress&)> on_progress;
  std::function<void(const std::string& sentence)> say;
};

struct WorkloadResult {
  std::string description;
  boost::json::object settings = {};
  std::vector<LoadStats> steps = {};
  // The rate of the load is that of these operations together. Empty: that of the first one.
  std::vector<std::string> rate_operations = {};
};

struct Workload {
  std::string_view name;
  // Fails only before the load begins. The caller removes the objects in any case.
  Result<WorkloadResult> (*run)(const WorkloadContext& context);
};

[[nodiscard]] std::span<const Workload> workloads();
// Returns what a load needs with access control, such as "the grant writer:kv:bench-".
[[nodiscard]] std::string required_grants(std::string_view load, const MeasureSettings& settings);

}  // namespace quorate::bench
