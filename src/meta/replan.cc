// SPDX-License-Identifier: Apache-2.0
// The consequences of a command: the wanted replicas, the nodes that may leave, and the reports of
// leaders.
#include <algorithm>

#include "base/hash.h"
#include "base/limits.h"
#include "meta/domains.h"
#include "meta/node_rules.h"
#include "meta/placement.h"
#include "meta/topology.h"

namespace quorate::meta {
namespace {

// The nodes that may have replicas; with `meta` also those without data groups that may vote in the
// meta group.
PlacementRules rules_of(const Map& map, bool meta) {
  PlacementRules rules;
  rules.seed = map.settings.cluster_id;
  rules.replication = map.settings.replication;
  for (const Node& node : map.nodes) {
    if (node.state == NodeState::kActive && (meta || node.weight > 0)) {
      const std::vector<std::string>& zones = map.settings.leader_zones;
      const auto rank =
          static_cast<size_t>(std::ranges::find(zones, node.site.zone) - zones.begin());
      rules.nodes.push_back(
          {node.id, std::max<uint32_t>(node.weight, 1), !node.dead, node.site, rank});
    }
  }
  return rules;
}

}  // namespace

bool needs(const Group& group, NodeId node) {
  if (contains(group.wanted, node) || contains(group.reported.members.voters, node) ||
      contains(group.reported.members.outgoing, node)) {
    return true;
  }
  if (group.reported.term.none()) {
    return contains(group.birth, node);
  }
  return group.id != kMetaGroup && contains(group.reported.members.learners, node);
}

// Many dead nodes are more likely a broken network than broken machines, and copying their data
// would load what is left. Evicted nodes count until their replicas have moved.
Status may_evict(const Map& map, NodeId id) {
  const Node* const node = map.node(id);
  if (node == nullptr || node->state != NodeState::kActive || !node->dead) {
    return refuse(Code::kPreconditionFailed, "it is not an active node that is dead");
  }
  size_t members = 0;
  size_t dead = 0;
  for (const Node& each : map.nodes) {
    const auto needs_it = [&each](const Group& group) { return needs(group, each.id); };
    if (each.state == NodeState::kActive ||
        (each.state == NodeState::kDraining && std::ranges::any_of(map.groups, needs_it))) {
      ++members;
      dead += each.dead ? 1 : 0;
    }
  }
  const PlacementRules all = rules_of(map, false);
  std::vector<Candidate> living = all.nodes;
  std::erase_if(living, [](const Candidate& each) { return !each.may_lead; });
  if (living.size() < all.replication) {
    return refuse(Code::kPreconditionFailed, "no other node is left to take its replicas");
  }
  if (3 * dead > members) {
    return refuse(Code::kPreconditionFailed, "more than a third of the nodes are dead");
  }
  const Domains before(all.nodes, all.replication);
  const Domains after(living, all.replication);
  if (after.in_zone_max() > before.in_zone_max() || after.on_host_max() > before.on_host_max()) {
    return refuse(Code::kPreconditionFailed,
                  "the other nodes have too few zones or hosts for its replicas");
  }
  return Status::success();
}

Result<Node*> Topology::find(NodeId id) {
  Node* node = map_.node(id);
  if (node == nullptr) {
    return refuse(Code::kNotFound, text(id) + " is not known");
  }
  if (node->state == NodeState::kRemoved) {
    return refuse(Code::kNotFound, text(id) + " was removed");
  }
  return node;
}

// The number of nodes that have, or should have, a share of the data groups.
size_t Topology::hosts() const {
  return static_cast<size_t>(std::count_if(
      map_.nodes.begin(), map_.nodes.end(),
      [](const Node& node) { return node.state == NodeState::kActive && node.weight > 0; }));
}

// Draining a node keeps all of its replicas, so other nodes must have room for them.
Status Topology::may_lose(const Node& node) const {
  if (node.state != NodeState::kActive || node.weight == 0) {
    return Status::success();
  }
  const size_t left = hosts() - 1;
  if (left < map_.settings.replication) {
    return refuse(Code::kPreconditionFailed,
                  std::to_string(left) + " nodes would be left for " +
                      std::to_string(map_.settings.replication) +
                      " replicas; add a node or lower the replication factor first");
  }
  return Status::success();
}

Status Topology::may_replace(NodeId source, NodeId target) const {
  const Node* leaving = map_.node(source);
  if (source == target) {
    return refuse(Code::kInvalidArgument, "a node cannot replace itself");
  }
  if (leaving == nullptr || leaving->state == NodeState::kRemoved) {
    return refuse(Code::kNotFound, text(source) + " is not there to be replaced");
  }
  if (leaving->state == NodeState::kJoining) {
    return refuse(Code::kPreconditionFailed, text(source) + " has no share yet");
  }
  const Node* taking = map_.node(target);
  if (taking != nullptr && taking->state == NodeState::kDraining) {
    return refuse(Code::kPreconditionFailed, text(target) + " is draining itself");
  }
  for (const Node& node : map_.nodes) {
    if (node.replaces == source && node.id != target && node.state == NodeState::kJoining) {
      return refuse(Code::kPreconditionFailed,
                    text(source) + " is being replaced by " + text(node.id) + " already");
    }
  }
  for (const Group& group : map_.groups) {
    if (group.id != kMetaGroup && contains(group.wanted, target)) {
      return refuse(Code::kPreconditionFailed,
                    text(target) + " has a share of its own; only a fresh node can take another's");
    }
  }
  return Status::success();
}

const Node* Topology::joining_at(const std::string& raft_address) const {
  for (const Node& node : map_.nodes) {
    if (node.state == NodeState::kJoining && node.addresses.raft == raft_address) {
      return &node;
    }
  }
  return nullptr;
}

Status Topology::check_free(const std::string& raft_address, NodeId owner) const {
  for (const Node& node : map_.nodes) {
    if (node.id != owner && node.state != NodeState::kRemoved && !node.dead &&
        node.addresses.raft == raft_address) {
      return refuse(Code::kAlreadyExists,
                    "the address " + raft_address + " belongs to " + text(node.id));
    }
  }
  return Status::success();
}

Status Topology::check_new(const NodeSpec& spec) const {
  const auto present = std::count_if(map_.nodes.begin(), map_.nodes.end(), [](const Node& node) {
    return node.state != NodeState::kRemoved;
  });
  if (static_cast<size_t>(present) >= limits::kNodesMax) {
    return refuse(Code::kQuotaExceeded, "no more nodes fit into this cluster");
  }
  if (spec.id.none()) {
    return Status::success();
  }
  const Node* known = map_.node(spec.id);
  if (known != nullptr && known->state != NodeState::kRemoved) {
    return refuse(Code::kAlreadyExists, text(spec.id) + " exists at another address");
  }
  if (known != nullptr || spec.id <= map_.ids_spent) {
    return refuse(Code::kAlreadyExists,
                  text(spec.id) + " was there before; an id is never used again");
  }
  return Status::success();
}

// The map remembers the names of at most as many removed nodes as there may be nodes.
void Topology::forget_removed() {
  while (map_.nodes.size() > 2 * limits::kNodesMax) {
    const auto oldest = std::find_if(map_.nodes.begin(), map_.nodes.end(), [](const Node& node) {
      return node.state == NodeState::kRemoved;
    });
    ASSERT(oldest != map_.nodes.end());
    map_.ids_spent = std::max(map_.ids_spent, oldest->id);
    map_.nodes.erase(oldest);
  }
}

void Topology::make_groups(uint32_t count) {
  ASSERT(map_.groups.empty());
  map_.groups.resize(count + 1);
  for (uint32_t number = 0; number <= count; ++number) {
    Group& group = map_.groups[number];
    group.id = GroupId(number);
    // Nodes use the same formula to route requests.
    group.slot_begin = number == 0 ? 0 : first_slot_of(number - 1, count);
    group.slot_end = first_slot_of(number, count);
  }
}

void Topology::hand_share(Node& source, Node& target, Stamp at) {
  for (Group& group : map_.groups) {
    bool changed = false;
    for (NodeId& replica : group.wanted) {
      if (replica == source.id && !contains(group.wanted, target.id)) {
        replica = target.id;
        changed = true;
      }
    }
    if (group.preferred == source.id) {
      group.preferred = target.id;
      changed = true;
    }
    if (changed) {
      std::sort(group.wanted.begin(), group.wanted.end());
      ++group.epoch;
    }
  }
  target.weight = source.weight;
  target.replaces = NodeId();
  target.changed_at = at;
  set_state(source, NodeState::kDraining, at);
  source.leaving = true;
}

void Topology::remove_who_left(Stamp at) {
  bool changed = false;
  for (Node& node : map_.nodes) {
    if (node.state == NodeState::kDraining && node.leaving &&
        std::none_of(map_.groups.begin(), map_.groups.end(),
                     [&](const Group& group) { return needs(group, node.id); })) {
      set_state(node, NodeState::kRemoved, at);
      changed = true;
    }
  }
  if (changed) {
    replan_meta();
    touch();
  }
}

Placed Topology::replan() {
  replan_meta();
  Placed placed = replan_data();
  touch();
  placed.generation = map_.generation;
  return placed;
}

// Every node that is not removed follows the meta group, so that it knows the map.
void Topology::replan_meta() {
  const PlacementRules rules = rules_of(map_, true);
  if (rules.nodes.empty() || map_.groups.empty()) {
    return;
  }
  Group& group = map_.groups.front();
  std::vector<NodeId> wanted = place_meta(rules, map_.settings.meta_voters_max, group.wanted);
  std::vector<NodeId> learners;
  for (const Node& node : map_.nodes) {
    if (node.state != NodeState::kRemoved && !contains(wanted, node.id)) {
      learners.push_back(node.id);
    }
  }
  if (wanted != group.wanted || learners != group.learners) {
    group.wanted = std::move(wanted);
    group.learners = std::move(learners);
    ++group.epoch;
  }
}

Placed Topology::replan_data() {
  const PlacementRules rules = rules_of(map_, false);
  Placed placed;
  if (rules.nodes.empty() || map_.groups.empty()) {
    return placed;
  }
  Placement current;
  std::vector<NodeId> leaders;
  for (size_t i = 1; i < map_.groups.size(); ++i) {
    current.push_back(map_.groups[i].wanted);
    leaders.push_back(map_.groups[i].preferred);
  }
  Placement wanted = place(rules, current);
  leaders = spread_leaders(rules, wanted, std::move(leaders));
  for (size_t i = 1; i < map_.groups.size(); ++i) {
    Group& group = map_.groups[i];
    for (const NodeId replica : wanted[i - 1]) {
      placed.replicas_moved += !contains(group.wanted, replica) ? 1 : 0;
    }
    placed.leaders_moved += group.preferred != leaders[i - 1] ? 1 : 0;
    if (group.wanted != wanted[i - 1] || group.preferred != leaders[i - 1]) {
      group.wanted = std::move(wanted[i - 1]);
      group.preferred = leaders[i - 1];
      ++group.epoch;
    }
  }
  return placed;
}

// Reports are compared by the term of the leader and by the index of the configuration. A deposed
// leader may be the first to report a configuration that was committed under it.
bool Topology::merge_report(const GroupReport& report) {
  Reported& known = map_.group(report.group)->reported;
  const Reported& told = report.reported;
  const bool first = known.term.none();
  bool changed = false;
  if (first || told.config_index > known.config_index) {
    known.config_index = told.config_index;
    known.members = told.members;
    changed = true;
  }
  if (told.term > known.term) {
    known.term = told.term;
    known.leader = told.leader;
    changed = true;
  }
  return changed;
}

void Topology::check_invariants() const {
  uint32_t slot = 0;
  for (size_t i = 1; i < map_.nodes.size(); ++i) {
    ASSERT(map_.nodes[i - 1].id < map_.nodes[i].id);
  }
  for (const Node& node : map_.nodes) {
    ASSERT(!node.evicted || (node.dead && node.state == NodeState::kDraining && !node.leaving));
  }
  for (size_t i = 0; i < map_.groups.size(); ++i) {
    const Group& group = map_.groups[i];
    ASSERT(group.id == GroupId(static_cast<uint32_t>(i)) && group.slot_begin == slot);
    slot = group.slot_end;
    ASSERT(ascending(group.wanted) && ascending(group.learners));
    for (const NodeId replica : group.wanted) {
      const Node* node = map_.node(replica);
      ASSERT(node != nullptr && !contains(group.learners, replica));
      ASSERT(node->state == NodeState::kActive, "wanted on a node that is not active");
    }
    for (const NodeId learner : group.learners) {
      ASSERT(map_.node(learner) != nullptr);
      ASSERT(map_.node(learner)->state != NodeState::kRemoved);
    }
    if (!group.preferred.none()) {
      ASSERT(contains(group.wanted, group.preferred));
      ASSERT(!map_.node(group.preferred)->dead, "a dead node cannot lead");
    }
    ASSERT(i < 2 || group.wanted.size() == map_.groups[1].wanted.size());
  }
  ASSERT(slot == (map_.groups.empty() ? 0 : kSlots));
}

}  // namespace quorate::meta
