// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/operator.h"

#include <algorithm>

#include "base/format.h"
#include "meta/topology.h"

namespace quorate::sim {
namespace {

constexpr Duration kTaskRetryInterval = Duration::millis(400);
// A join may grow the cluster to at most this many nodes beyond its original size.
constexpr size_t kExtraNodesMax = 2;

}  // namespace

ClusterOperator::ClusterOperator(Cluster& cluster)
    : cluster_(cluster), world_(cluster.world()), prng_(world_.fork_prng()) {
  if (cluster_.plan().automatic_placement != 0) {
    world_.schedule_after(kTaskRetryInterval, [this] { run_tasks(); });
  }
}

// ---- starting tasks -----------------------------------------------------------------------------

void ClusterOperator::join() {
  const meta::ClusterMap* const map = newest_map();
  if (map == nullptr || cluster_.ids().size() >= cluster_.plan().nodes + kExtraNodesMax) {
    return;
  }
  const NodeId id = cluster_.add_spare_node();
  if (id.none()) {
    return;
  }
  trace(str_format("n{} starts to join", id));
  world_.count("node_joins");
  cluster_.start(id);
  start_task(MembershipAction::kJoin, id);
}

void ClusterOperator::leave() {
  const NodeId id = random_removable_node();
  if (!id.none()) {
    trace(str_format("n{} starts to leave", id));
    world_.count("node_leaves");
    start_task(MembershipAction::kLeave, id);
  }
}

void ClusterOperator::drain_temporarily(Duration duration) {
  const NodeId id = random_removable_node();
  if (id.none()) {
    return;
  }
  trace(str_format("n{} is drained", id));
  world_.count("node_drained");
  start_task(MembershipAction::kDrain, id);
  drained_.push_back(id);
  world_.schedule_after(duration, [this, id] { std::erase(drained_, id); });
}

void ClusterOperator::replace() {
  const NodeId lost = choose_disk_loss_victim();
  if (lost.none()) {
    return;  // no loss is safe now, or another one is pending
  }
  is_disk_loss_pending_ = false;
  const NodeId id = cluster_.add_spare_node();
  if (id.none()) {
    return;
  }
  trace(str_format("n{} is lost for good, n{} takes its place", lost, id));
  world_.count("node_replaced");
  cluster_.kill_process(lost, Cluster::CrashKind::kPowerCut);
  cluster_.retire(lost);
  cluster_.start(id);
  start_task(MembershipAction::kJoin, id, lost);
}

// Destroys a machine permanently without notifying the cluster, which must then evict the node by
// itself. Does nothing if the cluster would not be allowed to evict that node.
void ClusterOperator::lose_node() {
  const NodeId lost = choose_disk_loss_victim();
  if (lost.none()) {
    return;
  }
  is_disk_loss_pending_ = false;
  meta::ClusterMap map = *newest_map();
  if (map.node(lost) != nullptr) {
    map.node(lost)->dead = true;
  }
  if (meta::check_can_evict(map, lost).ok()) {
    trace(str_format("n{} is lost for good", lost));
    world_.count("node_lost");
    cluster_.retire(lost);
  }
}

NodeId ClusterOperator::choose_disk_loss_victim() {
  if (is_disk_loss_pending_ || stopped_ || !tasks_.empty() ||
      !cluster_.find_placement_problem().empty()) {
    return {};
  }
  is_disk_loss_pending_ = true;
  return cluster_.ids()[prng_.below(cluster_.ids().size())];
}

void ClusterOperator::lose_data_directory(NodeId id, Duration duration) {
  is_disk_loss_pending_ = false;
  trace(str_format("n{} loses its disk", id));
  world_.count("directory_lost");
  cluster_.kill_process(id, Cluster::CrashKind::kPowerCut);
  cluster_.disk(id).wipe();
  world_.schedule_after(duration, [this, id] { cluster_.start(id); });
}

void ClusterOperator::stop() {
  stopped_ = true;
  drained_.clear();
}

void ClusterOperator::start_task(MembershipAction kind, NodeId node, NodeId replaced_node) {
  tasks_.push_back({kind, node, replaced_node});
  send_command(tasks_.back());
}

// ---- retrying tasks until they are complete -----------------------------------------------------

void ClusterOperator::run_tasks() {
  if (const meta::ClusterMap* const map = newest_map()) {
    std::erase_if(tasks_, [&](const MembershipTask& task) { return is_task_complete(task, *map); });
    resume_drained(*map);
    switch_off_removed(*map);
  }
  const std::vector<MembershipTask> pending = tasks_;
  for (const MembershipTask& task : pending) {
    send_command(task);
  }
  world_.schedule_after(kTaskRetryInterval, [this] { run_tasks(); });
}

bool ClusterOperator::is_task_complete(const MembershipTask& task, const meta::ClusterMap& map) {
  const meta::Node* const node = map.node(task.node);
  switch (task.kind) {
    case MembershipAction::kJoin: return node != nullptr;
    case MembershipAction::kLeave: return node == nullptr || node->remove_after_drain;
    case MembershipAction::kDrain:
      return node == nullptr || node->state != meta::NodeState::kActive;
    case MembershipAction::kResume:
      return node == nullptr || node->state == meta::NodeState::kActive;
  }
  return true;
}

void ClusterOperator::send_command(const MembershipTask& task) {
  std::vector<NodeId> entry_nodes;
  for (const NodeId id : cluster_.ids()) {
    const node::PlacementDriver* const placement = cluster_.placement(id);
    if (placement != nullptr && placement->map() != nullptr) {
      entry_nodes.push_back(id);
    }
  }
  if (entry_nodes.empty()) {
    return;
  }
  const NodeId entry_node = entry_nodes[prng_.below(entry_nodes.size())];
  world_.schedule_after(cluster_.incarnation(entry_node), Duration(), [this, entry_node, task] {
    meta::Command command;
    switch (task.kind) {
      case MembershipAction::kJoin: {
        meta::AddNode add;
        add.node.id = task.node;
        add.node.addresses.raft = Network::address_of(task.node);
        add.replaces = task.replaced_node;
        command = add;
        break;
      }
      case MembershipAction::kLeave: command = meta::DrainNode{task.node, true}; break;
      case MembershipAction::kDrain: command = meta::DrainNode{task.node, false}; break;
      case MembershipAction::kResume: command = meta::ResumeNode{task.node}; break;
    }
    cluster_.placement(entry_node)->propose(command, [this, task](const meta::Answer& answer) {
      on_response(task, answer.status());
    });
  });
}

void ClusterOperator::on_response(const MembershipTask& task, const Status& status) {
  // After a retryable error, run_tasks() sends the command again. Any other response is final: the
  // command succeeded, had already been applied, or is no longer allowed.
  if (info_of(status.code()).retry != RetrySafety::kNo) {
    return;
  }
  const size_t dropped = std::erase_if(tasks_, [&](const MembershipTask& pending) {
    return pending.kind == task.kind && pending.node == task.node;
  });
  const meta::ClusterMap* const map = newest_map();
  if (!status.ok() && dropped > 0 && task.kind == MembershipAction::kJoin && map != nullptr &&
      map->node(task.node) == nullptr) {
    trace(str_format("n{} may not join: {}", task.node, status.to_string()));
    world_.count("join_refused");
    cluster_.retire(task.node);
  }
}

// Sends a resume command for each node that is still marked as drained although its temporary drain
// (see drain_temporarily()) is over. This is checked repeatedly, because a delayed drain command
// may be applied after the first resume command.
void ClusterOperator::resume_drained(const meta::ClusterMap& map) {
  for (const meta::Node& node : map.nodes) {
    const bool is_drained = std::ranges::contains(drained_, node.id);
    if (node.state == meta::NodeState::kDraining && !node.remove_after_drain && !node.evicted &&
        !is_drained) {
      std::erase_if(tasks_, [&](const MembershipTask& pending) {
        return pending.node == node.id && (pending.kind == MembershipAction::kDrain ||
                                           pending.kind == MembershipAction::kResume);
      });
      tasks_.push_back({MembershipAction::kResume, node.id, {}});
    }
  }
}

// Switches off the machines that the cluster map shows as removed, after a random delay.
void ClusterOperator::switch_off_removed(const meta::ClusterMap& map) {
  const std::vector<NodeId> ids = cluster_.ids();
  for (const NodeId id : ids) {
    const meta::Node* const node = map.node(id);
    const bool is_purged = node == nullptr && id <= map.max_pruned_node_id;
    const bool is_marked_removed = node != nullptr && node->state == meta::NodeState::kRemoved;
    if ((is_purged || is_marked_removed) && prng_.bernoulli(1, stopped_ ? 1 : 4)) {
      trace(str_format("n{} is switched off", id));
      world_.count("node_left");
      cluster_.retire(id);
    }
  }
}

const meta::ClusterMap* ClusterOperator::newest_map() {
  const meta::ClusterMap* newest = nullptr;
  for (const NodeId id : cluster_.ids()) {
    const node::PlacementDriver* const placement = cluster_.placement(id);
    const meta::ClusterMap* const map = placement == nullptr ? nullptr : placement->map();
    if (map != nullptr && (newest == nullptr || map->generation > newest->generation)) {
      newest = map;
    }
  }
  return newest;
}

NodeId ClusterOperator::random_removable_node() {
  const meta::ClusterMap* const map = newest_map();
  std::vector<NodeId> active;
  for (const NodeId id : cluster_.ids()) {
    const meta::Node* const node = map == nullptr ? nullptr : map->node(id);
    if (node != nullptr && node->state == meta::NodeState::kActive) {
      active.push_back(id);
    }
  }
  if (active.size() <= cluster_.plan().replication) {
    return NodeId();
  }
  return active[prng_.below(active.size())];
}

void ClusterOperator::trace(const std::string& message) {
  if (world_.tracing()) {
    world_.trace(NodeId(), "operator: " + message);
  }
}

}  // namespace quorate::sim
