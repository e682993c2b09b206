// SPDX-License-Identifier: Apache-2.0
// SkewedWorkload: a steady load on a few groups, which all begin with the same leader. It suits
// plans without faults. The checks:
//
//   1. No request fails, although leaders move.
//   2. No leader moves before the imbalance has lasted, or in the last quarter of the plan.
//   3. Several busy groups end up with several leaders. If only one is busy, no leader moves.
#pragma once

#include <cstdint>
#include <vector>

#include "programs/sim/world/workload.h"

namespace quorate::sim {

class SkewedWorkload final : public Workload {
 public:
  explicit SkewedWorkload(Cluster& cluster) : Workload(cluster, cluster.plan().busy_groups) {}

  void start() override;
  void stop() override;

 private:
  void begin_load();
  void schedule_request(GroupId group);
  void send_request(NodeId node, GroupId group);
  void watch_leaders();

  std::vector<GroupId> busy_groups_;
  std::vector<NodeId> leaders_;  // of the data groups, when they were last seen
};

}  // namespace quorate::sim
