// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/workload.h"

#include "meta/api.h"

namespace quorate::sim {

Workload::Workload(Cluster& cluster, uint64_t clients)
    : cluster_(cluster),
      world_(cluster.world()),
      prng_(clients == 0 ? Prng(1) : world_.fork_prng()) {}

void Workload::report_violation(const std::string& text) {
  if (first_violation_.empty()) {
    first_violation_ = text;
    world_.trace(NodeId(), "COMPLAINT " + text);
    world_.stop();
  }
}

Duration Workload::think_time() {
  return Duration::nanos(prng_.between(0, 2 * cluster_.plan().think_time.nanos()));
}

void Workload::bootstrap_meta_group(NodeId id) {
  meta::Bootstrap bootstrap;
  bootstrap.settings.cluster_id = 1;
  bootstrap.groups = static_cast<uint32_t>(cluster_.plan().groups);
  for (const NodeId member : cluster_.ids()) {
    meta::NodeSpec& node = bootstrap.nodes.emplace_back();
    node.id = member;
    node.addresses.raft = Network::address_of(member);
  }
  meta::Api(*cluster_.node(id)).apply(bootstrap, [](const auto&, const auto&) {});
}

state::LocalReadView Workload::newest_replica_view(GroupId group, state::ServiceId service) {
  state::LocalReadView newest;
  for (const NodeId id : cluster_.ids()) {
    if (!cluster_.is_running(id)) {
      continue;
    }
    const state::LocalReadView view = cluster_.node(id)->read_local(
        group, service, {.consistency = state::Consistency::kEventual, .staleness_bound = {}});
    if (view.machine != nullptr && view.origin.index >= newest.origin.index) {
      newest = view;
    }
  }
  return newest;
}

}  // namespace quorate::sim
