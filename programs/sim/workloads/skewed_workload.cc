// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/skewed_workload.h"

#include <algorithm>
#include <set>
#include <string>
#include <utility>

#include "base/format.h"
#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/workloads/services.h"
#include "service/queue/state.h"

namespace quorate::sim {
namespace {

// By this time, the leaders of a new cluster have been spread by their number.
constexpr Duration kLoadBeginsAfter = Duration::seconds(12);
// The first of the balancer's periods may have begun before the load.
constexpr Duration kImbalanceMin = Duration::seconds(15);
// The interval is fixed. Random noise would tip a move that is close to a threshold at any time.
constexpr Duration kRequestInterval = Duration::millis(40);
constexpr Duration kLeaderWatchInterval = Duration::millis(250);

}  // namespace

void SkewedWorkload::start() {
  if (cluster_.plan().busy_groups != 0) {
    world_.schedule_after(kLoadBeginsAfter, [this] { begin_load(); });
  }
}

void SkewedWorkload::begin_load() {
  const SimulationPlan& plan = cluster_.plan();
  const NodeId busy_node(static_cast<uint32_t>(1 + prng_.below(plan.nodes)));
  for (GroupId group(1); group.value() <= plan.groups; group = group.next()) {
    leaders_.push_back(cluster_.leader_of(group));
    if (leaders_.back() == busy_node && busy_groups_.size() < plan.busy_groups) {
      busy_groups_.push_back(group);
      schedule_request(group);
    }
  }
  if (busy_groups_.size() < plan.busy_groups) {
    return report_violation(str_format("node {} leads too few groups", busy_node));
  }
  watch_leaders();
}

void SkewedWorkload::schedule_request(GroupId group) {
  world_.schedule_after(kRequestInterval, [this, group] {
    if (stopped_) {
      return;
    }
    const NodeId node = cluster_.random_entry_node(prng_);
    world_.schedule_after(cluster_.incarnation(node), {},
                          [this, node, group] { send_request(node, group); });
    schedule_request(group);
  });
}

// The queue is empty, so the command is replicated, but the state does not grow.
void SkewedWorkload::send_request(NodeId node, GroupId group) {
  namespace queue = service::queue;
  const std::string name = key_in_group(cluster_.plan(), group, "busy");
  cluster_.frontend<VerbFrontend<queue::State>>(node)->api().call(
      queue::Consume{.queue = name}, {},
      [this, group](const Result<queue::ConsumeResult>& result, const auto&) {
        if (!result.ok() && !stopped_) {
          report_violation(
              str_format("a request to group {} has failed: {}", group, result.status().message()));
        }
      });
}

void SkewedWorkload::watch_leaders() {
  const SimulationPlan& plan = cluster_.plan();
  const Duration time = world_.now() - Instant();
  const bool may_move = plan.busy_groups > 1 && time >= kLoadBeginsAfter + kImbalanceMin &&
                        time < plan.duration * 3 / 4;
  for (GroupId group(1); group.value() <= plan.groups; group = group.next()) {
    const NodeId leader = cluster_.leader_of(group);
    if (leader.none() || std::exchange(leaders_[group.value() - 1], leader) == leader) {
      continue;
    }
    world_.count("leader_moved_by_load");
    if (!may_move) {
      return report_violation(str_format(
          "the leader of group {} has moved to node {} under a steady load", group, leader));
    }
  }
  world_.schedule_after(kLeaderWatchInterval, [this] {
    if (!stopped_) {
      watch_leaders();
    }
  });
}

void SkewedWorkload::stop() {
  Workload::stop();
  std::set<NodeId> leaders;
  for (const GroupId group : busy_groups_) {
    leaders.insert(cluster_.leader_of(group));
  }
  if (busy_groups_.size() > 1 && leaders.size() == 1) {
    report_violation(str_format("node {} still leads all busy groups", *leaders.begin()));
  }
}

}  // namespace quorate::sim
