// SPDX-License-Identifier: Apache-2.0
#include "meta/topology.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"

namespace quorate::meta {
namespace {

std::string describe_node(NodeId node) { return str_format("node {}", node); }

Status make_error(Code code, std::string message) { return Status(code, std::move(message)); }

Node make_node(const NodeSpec& spec, NodeState state, Stamp now) {
  Node node;
  node.id = spec.id;
  node.addresses = spec.addresses;
  node.weight = spec.weight;
  node.state = state;
  node.changed_at = now;
  return node;
}

void set_state(Node& node, NodeState state, Stamp now) {
  node.state = state;
  node.changed_at = now;
  node.remove_after_drain = node.remove_after_drain && state == NodeState::kDraining;
  node.evicted = false;
}

// Returns true if the node ids are sorted and have no duplicates.
bool is_strictly_ascending(const std::vector<NodeId>& nodes) {
  for (size_t i = 1; i < nodes.size(); ++i) {
    if (nodes[i - 1] >= nodes[i]) {
      return false;
    }
  }
  return true;
}

NodeId leader_by_count(const Group& group) {
  return group.leader_by_count.none() ? group.preferred_leader : group.leader_by_count;
}

// Returns the position of the node's zone in Settings::leader_zones; lower is better.
size_t leader_rank(const ClusterMap& map, const Node& node) {
  const std::vector<std::string>& zones = map.settings.leader_zones;
  return static_cast<size_t>(std::ranges::find(zones, node.location.zone) - zones.begin());
}

Status check_addresses(const Addresses& addresses) {
  if (addresses.raft.empty()) {
    return make_error(Code::kInvalidArgument, "a node must have a raft address");
  }
  for (const std::string* address : {&addresses.raft, &addresses.http, &addresses.resp}) {
    if (address->size() > limits::kAddressBytesMax) {
      return make_error(Code::kTooLarge, "an address is too long");
    }
  }
  return Status::success();
}

Status check_location(const NodeLocation& location) {
  if (std::max(location.zone.size(), location.host.size()) > limits::kNameBytesMax) {
    return make_error(Code::kTooLarge, "the name of the zone or host is too long");
  }
  return Status::success();
}

Status check_spec(const NodeSpec& spec) {
  RETURN_IF_ERROR(check_addresses(spec.addresses));
  if (spec.weight > kWeightMax) {
    return make_error(Code::kInvalidArgument,
                      str_format("the weight must be between 0 and {}", kWeightMax));
  }
  return Status::success();
}

Status check_replication(uint32_t replication) {
  if (replication == 0 || replication > limits::kReplicasMax) {
    return make_error(
        Code::kInvalidArgument,
        str_format("the replication factor must be between 1 and {}", limits::kReplicasMax));
  }
  return Status::success();
}

Status check_bootstrap(const Bootstrap& command) {
  if (command.settings.cluster_id == 0) {
    return make_error(Code::kInvalidArgument, "a cluster needs an id");
  }
  RETURN_IF_ERROR(check_replication(command.settings.replication));
  if (command.settings.meta_voters_max == 0 ||
      command.settings.meta_voters_max > limits::kReplicasMax) {
    return make_error(
        Code::kInvalidArgument,
        str_format("the number of meta voters must be between 1 and {}", limits::kReplicasMax));
  }
  if (command.groups == 0 || command.groups > kSlots) {
    return make_error(Code::kInvalidArgument,
                      str_format("the number of groups must be between 1 and {}", kSlots));
  }
  if (command.nodes.empty() || command.nodes.size() > limits::kNodesMax) {
    return make_error(
        Code::kInvalidArgument,
        str_format("the number of nodes must be between 1 and {}", limits::kNodesMax));
  }
  bool has_data_node = false;
  for (const NodeSpec& spec : command.nodes) {
    RETURN_IF_ERROR(check_spec(spec));
    if (spec.id.none()) {
      return make_error(Code::kInvalidArgument, "each founding node must have an id");
    }
    has_data_node = has_data_node || spec.weight > 0;
    for (const NodeSpec& other : command.nodes) {
      if (&other != &spec && (other.id == spec.id || other.addresses.raft == spec.addresses.raft)) {
        return make_error(Code::kInvalidArgument, describe_node(spec.id) + " is listed twice");
      }
    }
  }
  if (!has_data_node) {
    return make_error(Code::kInvalidArgument, "no node has a weight above zero");
  }
  return Status::success();
}

Status check_members(const Members& members) {
  for (const auto* node_list : {&members.voters, &members.outgoing, &members.learners}) {
    if (node_list->size() > limits::kNodesMax || !is_strictly_ascending(*node_list)) {
      return make_error(Code::kInvalidArgument,
                        "the members of a group must be sorted and distinct");
    }
  }
  if (members.voters.empty()) {
    return make_error(Code::kInvalidArgument, "a group must have voters");
  }
  return Status::success();
}

}  // namespace

// Like the other commands, Bootstrap succeeds if there is nothing to change, and then keeps the
// map's generation (version). So the sender can safely repeat it after a lost response.
Answer Topology::apply(const Bootstrap& command, Stamp now) {
  RETURN_IF_ERROR(check_bootstrap(command));
  if (bootstrapped()) {
    if (map_.settings.cluster_id == command.settings.cluster_id) {
      return Success(EmptyResult{map_.generation});
    }
    return make_error(Code::kAlreadyExists, "a cluster with another id already exists");
  }
  map_.settings = command.settings;
  for (const NodeSpec& spec : command.nodes) {
    map_.nodes.push_back(make_node(spec, NodeState::kActive, now));
  }
  std::sort(map_.nodes.begin(), map_.nodes.end(),
            [](const Node& a, const Node& b) { return a.id < b.id; });
  make_groups(command.groups);
  const PlacementResult result = replan();
  for (Group& group : map_.groups) {
    // The initial placement becomes the Raft configuration with which every replica starts.
    group.initial_members = group.desired_voters;
  }
  return Success(EmptyResult{result.generation});
}

Answer Topology::apply(const AddNode& command, Stamp now) {
  const NodeSpec& spec = command.node;
  RETURN_IF_ERROR(check_spec(spec));
  // If this request is a retry, return the node id that the first attempt has assigned.
  if (const Node* existing = find_joining_node(spec.addresses.raft);
      existing != nullptr && (spec.id.none() || spec.id == existing->id)) {
    return Success(AddNodeResult{existing->id, map_.settings.cluster_id, map_.generation});
  }
  RETURN_IF_ERROR(check_address_unused(spec.addresses.raft, command.replaces));
  RETURN_IF_ERROR(check_can_add(spec));
  Node node = make_node(spec, NodeState::kJoining, now);
  if (node.id.none()) {
    // An id is never used twice. `max_pruned_node_id` is the highest id among the removed nodes
    // that are no longer in the map.
    node.id = std::max(map_.nodes.back().id, map_.max_pruned_node_id).next();
  }
  if (!command.replaces.none()) {
    RETURN_IF_ERROR(check_can_replace(command.replaces, node.id));
    node.replaces = command.replaces;
  }
  const auto position = std::lower_bound(map_.nodes.begin(), map_.nodes.end(), node.id,
                                         [](const Node& a, NodeId id) { return a.id < id; });
  const NodeId id = node.id;
  map_.nodes.insert(position, std::move(node));
  prune_removed_nodes();
  const PlacementResult result = replan();
  return Success(AddNodeResult{id, map_.settings.cluster_id, result.generation});
}

Answer Topology::apply(const ActivateNode& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.state != NodeState::kJoining) {
    // The node was activated before. A repeated command must not cancel a drain that has begun
    // since.
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kActive, now);
  node.dead = false;
  // If this node replaces another, it takes over that node's replicas only now, because data groups
  // are only placed on active nodes.
  Node* source = map_.node(node.replaces);
  if (source != nullptr && source->state != NodeState::kRemoved) {
    reassign_replicas(*source, node, now);
  }
  const PlacementResult result = replan();
  remove_drained_nodes(now);
  return Success(result);
}

Answer Topology::apply(const SetNodeAddresses& command, Stamp now) {
  RETURN_IF_ERROR(check_addresses(command.addresses));
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(check_address_unused(command.addresses.raft, command.node));
  Node& node = **found;
  if (node.addresses != command.addresses) {
    node.addresses = command.addresses;
    node.changed_at = now;
    bump_generation();
  }
  return Success(EmptyResult{map_.generation});
}

Answer Topology::apply(const SetNodeWeight& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  if (command.weight > kWeightMax) {
    return make_error(Code::kInvalidArgument,
                      str_format("the weight must be between 0 and {}", kWeightMax));
  }
  Node& node = **found;
  if (command.weight == 0) {
    RETURN_IF_ERROR(check_can_spare_node(node));
  }
  if (node.weight == command.weight) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.weight = command.weight;
  node.changed_at = now;
  return Success(replan());
}

Answer Topology::apply(const DrainNode& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  RETURN_IF_ERROR(check_can_spare_node(node));
  // If the node is already draining as requested, there is nothing to do. The exception is a node
  // that is draining because it was dead for too long (`evicted`). That drain would be cancelled if
  // the node came back, so the code below turns it into a regular drain.
  if (node.state == NodeState::kDraining && !node.evicted &&
      (node.remove_after_drain || !command.then_remove)) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kDraining, now);
  node.remove_after_drain = node.remove_after_drain || command.then_remove;
  const PlacementResult result = replan();
  remove_drained_nodes(now);
  return Success(result);
}

Answer Topology::apply(const ResumeNode& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.state == NodeState::kJoining) {
    return make_error(Code::kPreconditionFailed, describe_node(node.id) + " has not joined yet");
  }
  if (node.state == NodeState::kActive) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kActive, now);
  return Success(replan());
}

Answer Topology::apply(const RemoveNode& command, Stamp now) {
  // find() is not used, because it fails for a removed node, and a repeated removal must succeed.
  Node* node = map_.node(command.node);
  if (node == nullptr) {
    return make_error(Code::kNotFound, describe_node(command.node) + " is not known");
  }
  if (node->state == NodeState::kRemoved) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  const auto dependent_groups = std::ranges::count_if(
      map_.groups, [&](const Group& group) { return needs_node(group, node->id); });
  if (!command.force && dependent_groups > 0) {
    return make_error(Code::kPreconditionFailed,
                      str_format("{} is needed by {} groups; drain it first",
                                 describe_node(node->id), dependent_groups));
  }
  if (node->state == NodeState::kActive && node->weight > 0 && count_data_nodes() == 1) {
    return make_error(Code::kPreconditionFailed, "no node would be left");
  }
  mark_removed(*node, now);
  return Success(replan());
}

Answer Topology::apply(const ReplaceNode& command, Stamp now) {
  const Result<Node*> found = find(command.target);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(check_can_replace(command.source, command.target));
  Node& target = **found;
  // The target is still joining, so only record the replacement. ActivateNode moves the replicas.
  if (target.state == NodeState::kJoining) {
    target.replaces = command.source;
    target.changed_at = now;
    bump_generation();
    return Success(PlacementResult{0, 0, map_.generation});
  }
  reassign_replicas(*map_.node(command.source), target, now);
  const PlacementResult result = replan();
  remove_drained_nodes(now);
  return Success(result);
}

Answer Topology::apply(const SetNodeDead& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.dead == command.dead) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.dead = command.dead;
  node.changed_at = now;
  // `evicted` means that the node is being drained because it was dead for too long. It has just
  // come back, so cancel the drain.
  if (node.evicted) {
    set_state(node, NodeState::kActive, now);
  }
  return Success(replan());
}

Answer Topology::apply(const SetReplication& command, Stamp) {
  RETURN_IF_ERROR(check_replication(command.replication));
  if (map_.settings.replication == command.replication) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  map_.settings.replication = command.replication;
  return Success(replan());
}

// All reports are checked before any is merged, because a refused command must change nothing.
Answer Topology::apply(const ReportGroups& command, Stamp now) {
  if (command.reports.size() > limits::kBatchItemsMax) {
    return make_error(Code::kTooLarge, "too many reports at once");
  }
  for (const GroupReport& report : command.reports) {
    if (map_.group(report.group) == nullptr) {
      return make_error(Code::kNotFound, str_format("group {} is not known", report.group));
    }
    if (report.reported.term.none()) {
      return make_error(Code::kInvalidArgument, "a report must have a term");
    }
    RETURN_IF_ERROR(check_members(report.reported.members));
  }
  bool changed = false;
  for (const GroupReport& report : command.reports) {
    changed = merge_report(report) || changed;
  }
  if (changed) {
    bump_generation();
    remove_drained_nodes(now);
  }
  return Success(EmptyResult{map_.generation});
}

Answer Topology::apply(const Rebalance&, Stamp) {
  const ClusterMap before = map_;
  const PlacementResult result = replan();
  if (result.replicas_moved == 0 && result.leaders_moved == 0) {
    // Nothing has changed, so undo the increment of the generation that replan() always makes.
    map_.generation = before.generation;
    ASSERT(map_ == before, "a rebalance without moves must not change the cluster map");
    return Success(PlacementResult{0, 0, map_.generation});
  }
  return Success(result);
}

Answer Topology::apply(const SetNodeLocation& command, Stamp now) {
  RETURN_IF_ERROR(check_location(command.location));
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.location == command.location) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.location = command.location;
  node.changed_at = now;
  return Success(replan());
}

Answer Topology::apply(const SetLeaderZones& command, Stamp) {
  for (const std::string& zone : command.zones) {
    RETURN_IF_ERROR(check_location({.zone = zone}));
    const bool is_known = std::ranges::any_of(map_.nodes, [&zone](const Node& node) {
      return node.state != NodeState::kRemoved && node.location.zone == zone;
    });
    if (zone.empty() || !is_known) {
      return make_error(Code::kNotFound, str_format("no node is in the zone '{}'", zone));
    }
    if (std::ranges::count(command.zones, zone) > 1) {
      return make_error(Code::kInvalidArgument, str_format("the zone '{}' is named twice", zone));
    }
  }
  if (map_.settings.leader_zones == command.zones) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  map_.settings.leader_zones = command.zones;
  return Success(replan());
}

Answer Topology::apply(const EvictNode& command, Stamp now) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(check_can_evict(map_, command.node));
  set_state(**found, NodeState::kDraining, now);
  // set_state() clears this flag, so it is set afterwards.
  (*found)->evicted = true;
  return Success(replan());
}

Answer Topology::apply(const PinLeader& command, Stamp) {
  Group* const group = map_.group(command.group);
  const std::string name = str_format("group {}", command.group);
  if (group == nullptr) {
    return make_error(Code::kNotFound, name + " is not known");
  }
  if (group->leader_rule.pinned == command.node) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  if (!command.node.none() && !contains(group->desired_voters, command.node)) {
    return make_error(Code::kPreconditionFailed,
                      str_format("{} is not a voter of {}", describe_node(command.node), name));
  }
  if (const NodeId leader = group->leader_rule.use.volatile_leader;
      !command.node.none() && !leader.none() && leader != command.node) {
    return make_error(Code::kPreconditionFailed,
                      str_format("{} has volatile keys, which a new leader would not have; to give "
                                 "them up, run 'quorate cluster transfer' first",
                                 name));
  }
  group->leader_rule.pinned = command.node;
  return Success(replan());
}

Answer Topology::apply(const ReportGroupUse& command, Stamp) {
  Group* const group = map_.group(command.group);
  if (group == nullptr || command.group == kMetaGroup) {
    return make_error(Code::kNotFound, "there is no such data group");
  }
  if (std::exchange(group->leader_rule.use, command.use) == command.use) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  return Success(replan());
}

Answer Topology::apply(const MoveLeaders& command, Stamp) {
  uint64_t moved = 0;
  for (const auto& [id, source, target] : command.moves) {
    Group* const group = map_.group(id);
    if (group == nullptr || group->preferred_leader != source || target == source ||
        !may_lead_for_load(map_, *group, target)) {
      continue;
    }
    const NodeId by_count = leader_by_count(*group);
    group->leader_by_count = by_count == target ? NodeId() : by_count;
    group->preferred_leader = target;
    ++group->epoch;
    ++moved;
  }
  if (moved > 0) {
    bump_generation();
  }
  return Success(PlacementResult{0, moved, map_.generation});
}

// ---- placement, eviction and reports ------------------------------------------------------------

namespace {

// Returns the input for the placement functions, with the active nodes as candidates. Nodes of
// weight zero hold no data groups, so they are included only if `for_meta_group` is set: they may
// still vote in the meta group.
PlacementInput placement_input_of(const ClusterMap& map, bool for_meta_group) {
  PlacementInput input;
  input.seed = map.settings.cluster_id;
  input.replication = map.settings.replication;
  for (const Node& node : map.nodes) {
    if (node.state == NodeState::kActive && (for_meta_group || node.weight > 0)) {
      input.nodes.push_back({node.id, std::max<uint32_t>(node.weight, 1), !node.dead, node.location,
                             leader_rank(map, node)});
    }
  }
  return input;
}

}  // namespace

std::vector<CandidateNode> primary_nodes(const ClusterMap& map) {
  std::vector<CandidateNode> nodes = placement_input_of(map, false).nodes;
  std::erase_if(nodes, [&map](const CandidateNode& candidate) {
    const Node* first = map.node(NodeId(candidate.node.value() % limits::kProcessNodeIdStride));
    return first != nullptr && first->id != candidate.node && !first->location.host.empty() &&
           first->location == candidate.location;
  });
  return nodes;
}

bool needs_node(const Group& group, NodeId node) {
  if (contains(group.desired_voters, node) || contains(group.reported.members.voters, node) ||
      contains(group.reported.members.outgoing, node)) {
    return true;
  }
  if (group.reported.term.none()) {
    return contains(group.initial_members, node);
  }
  return group.id != kMetaGroup && contains(group.reported.members.learners, node);
}

// The leader by count is in the best zone that has a live voter.
bool may_lead_for_load(const ClusterMap& map, const Group& group, NodeId id) {
  const Node* const node = map.node(id);
  const Node* const by_count = map.node(leader_by_count(group));
  return node != nullptr && by_count != nullptr && !node->dead &&
         contains(group.desired_voters, id) && group.leader_rule.pinned.none() &&
         group.leader_rule.use.volatile_leader.none() &&
         leader_rank(map, *node) <= leader_rank(map, *by_count);
}

// Evicting a dead node recreates its replicas on other nodes. That is refused if more than a third
// of the nodes are dead. That suggests a network failure rather than broken machines, and copying
// their data would overload the remaining nodes. Nodes that were already evicted count as dead
// members until their replicas have moved.
Status check_can_evict(const ClusterMap& map, NodeId id) {
  const Node* const node = map.node(id);
  if (node == nullptr || node->state != NodeState::kActive || !node->dead) {
    return make_error(Code::kPreconditionFailed, "only an active node that is dead can be evicted");
  }
  size_t members = 0;
  size_t dead = 0;
  for (const Node& member : map.nodes) {
    const auto needs_this_node = [&member](const Group& group) {
      return needs_node(group, member.id);
    };
    if (member.state == NodeState::kActive || (member.state == NodeState::kDraining &&
                                               std::ranges::any_of(map.groups, needs_this_node))) {
      ++members;
      if (member.dead) {
        ++dead;
      }
    }
  }
  const PlacementInput input = placement_input_of(map, false);
  std::vector<CandidateNode> live_nodes = input.nodes;
  std::erase_if(live_nodes, [](const CandidateNode& candidate) { return !candidate.may_lead; });
  if (live_nodes.size() < input.replication) {
    return make_error(Code::kPreconditionFailed, "no other node is left to take its replicas");
  }
  if (3 * dead > members) {
    return make_error(Code::kPreconditionFailed, "more than a third of the nodes are dead");
  }
  const FailureDomainLimits before(input.nodes, input.replication);
  const FailureDomainLimits after(live_nodes, input.replication);
  if (after.per_zone_max() > before.per_zone_max() ||
      after.per_host_max() > before.per_host_max()) {
    return make_error(Code::kPreconditionFailed,
                      "the other nodes have too few zones or hosts for its replicas");
  }
  return Status::success();
}

Result<Node*> Topology::find(NodeId id) {
  Node* node = map_.node(id);
  if (node == nullptr) {
    return make_error(Code::kNotFound, describe_node(id) + " is not known");
  }
  if (node->state == NodeState::kRemoved) {
    return make_error(Code::kNotFound, describe_node(id) + " was removed");
  }
  return node;
}

// Returns the number of nodes on which data groups may be placed: the active ones with a weight
// above zero.
size_t Topology::count_data_nodes() const {
  return static_cast<size_t>(std::ranges::count_if(map_.nodes, [](const Node& node) {
    return node.state == NodeState::kActive && node.weight > 0;
  }));
}

// Fails if, without this node, too few nodes would be left for the replication factor.
Status Topology::check_can_spare_node(const Node& node) const {
  if (node.state != NodeState::kActive || node.weight == 0) {
    return Status::success();
  }
  const size_t remaining = count_data_nodes() - 1;
  if (remaining < map_.settings.replication) {
    return make_error(Code::kPreconditionFailed,
                      str_format("{} nodes would be left for {} replicas; add a node or lower the "
                                 "replication factor first",
                                 remaining, map_.settings.replication));
  }
  return Status::success();
}

Status Topology::check_can_replace(NodeId source, NodeId target) const {
  const Node* source_node = map_.node(source);
  if (source == target) {
    return make_error(Code::kInvalidArgument, "a node cannot replace itself");
  }
  if (source_node == nullptr || source_node->state == NodeState::kRemoved) {
    return make_error(Code::kNotFound,
                      describe_node(source) + " cannot be replaced: it is unknown or was removed");
  }
  if (source_node->state == NodeState::kJoining) {
    return make_error(Code::kPreconditionFailed,
                      describe_node(source) + " has no replicas yet, because it is still joining");
  }
  const Node* target_node = map_.node(target);
  if (target_node != nullptr && target_node->state == NodeState::kDraining) {
    return make_error(Code::kPreconditionFailed, describe_node(target) + " is being drained");
  }
  for (const Node& node : map_.nodes) {
    if (node.replaces == source && node.id != target && node.state == NodeState::kJoining) {
      return make_error(Code::kPreconditionFailed,
                        str_format("{} is being replaced by {} already", describe_node(source),
                                   describe_node(node.id)));
    }
  }
  for (const Group& group : map_.groups) {
    if (group.id != kMetaGroup && contains(group.desired_voters, target)) {
      return make_error(Code::kPreconditionFailed,
                        describe_node(target) +
                            " already has replicas of its own; only a new "
                            "node without replicas can replace another one");
    }
  }
  return Status::success();
}

const Node* Topology::find_joining_node(const std::string& raft_address) const {
  for (const Node& node : map_.nodes) {
    if (node.state == NodeState::kJoining && node.addresses.raft == raft_address) {
      return &node;
    }
  }
  return nullptr;
}

Status Topology::check_address_unused(const std::string& raft_address, NodeId owner) const {
  for (const Node& node : map_.nodes) {
    if (node.id != owner && node.state != NodeState::kRemoved && !node.dead &&
        node.addresses.raft == raft_address) {
      return make_error(Code::kAlreadyExists, str_format("the address {} belongs to {}",
                                                         raft_address, describe_node(node.id)));
    }
  }
  return Status::success();
}

Status Topology::check_can_add(const NodeSpec& spec) const {
  const auto member_count = std::ranges::count_if(
      map_.nodes, [](const Node& node) { return node.state != NodeState::kRemoved; });
  if (static_cast<size_t>(member_count) >= limits::kNodesMax) {
    return make_error(Code::kQuotaExceeded, "the cluster has reached its limit of nodes");
  }
  if (spec.id.none()) {
    return Status::success();
  }
  const Node* existing = map_.node(spec.id);
  if (existing != nullptr && existing->state != NodeState::kRemoved) {
    return make_error(Code::kAlreadyExists, describe_node(spec.id) + " exists at another address");
  }
  if (existing != nullptr || spec.id <= map_.max_pruned_node_id) {
    return make_error(Code::kAlreadyExists,
                      describe_node(spec.id) + " was used before; node ids are never reused");
  }
  return Status::success();
}

// Removed nodes stay in the cluster map at first. This erases the oldest of them once the map has
// more than twice as many entries as a cluster may have nodes.
void Topology::prune_removed_nodes() {
  while (map_.nodes.size() > 2 * limits::kNodesMax) {
    const auto oldest = std::ranges::find_if(
        map_.nodes, [](const Node& node) { return node.state == NodeState::kRemoved; });
    ASSERT(oldest != map_.nodes.end());
    map_.max_pruned_node_id = std::max(map_.max_pruned_node_id, oldest->id);
    map_.nodes.erase(oldest);
  }
}

void Topology::make_groups(uint32_t count) {
  ASSERT(map_.groups.empty());
  map_.groups.resize(count + 1);
  for (uint32_t number = 0; number <= count; ++number) {
    Group& group = map_.groups[number];
    group.id = GroupId(number);
    // Node::group_of_slot() divides the slots with the same formula; the two must agree.
    group.slot_begin = number == 0 ? 0 : first_slot_of(number - 1, count);
    group.slot_end = first_slot_of(number, count);
  }
}

void Topology::reassign_replicas(Node& source, Node& target, Stamp now) {
  for (Group& group : map_.groups) {
    bool changed = false;
    for (NodeId& replica : group.desired_voters) {
      if (replica == source.id && !contains(group.desired_voters, target.id)) {
        replica = target.id;
        changed = true;
      }
    }
    if (group.preferred_leader == source.id) {
      group.preferred_leader = target.id;
      changed = true;
    }
    if (group.leader_by_count == source.id) {
      group.leader_by_count = target.id;
    }
    if (changed) {
      std::ranges::sort(group.desired_voters);
      ++group.epoch;
    }
  }
  target.weight = source.weight;
  target.replaces = NodeId();
  target.changed_at = now;
  set_state(source, NodeState::kDraining, now);
  source.remove_after_drain = true;
}

void Topology::mark_removed(Node& node, Stamp now) {
  set_state(node, NodeState::kRemoved, now);
  for (Group& group : map_.groups) {
    if (group.leader_rule.pinned == node.id) {
      group.leader_rule.pinned = NodeId();
    }
  }
}

void Topology::remove_drained_nodes(Stamp now) {
  bool changed = false;
  for (Node& node : map_.nodes) {
    if (node.state == NodeState::kDraining && node.remove_after_drain &&
        std::ranges::none_of(map_.groups,
                             [&](const Group& group) { return needs_node(group, node.id); })) {
      mark_removed(node, now);
      changed = true;
    }
  }
  if (changed) {
    replan_meta();
    bump_generation();
  }
}

PlacementResult Topology::replan() {
  replan_meta();
  PlacementResult result = replan_data();
  bump_generation();
  result.generation = map_.generation;
  return result;
}

// Chooses the voters of the meta group. Every other node that is not removed becomes a learner, so
// that it receives the cluster map.
void Topology::replan_meta() {
  const PlacementInput input = placement_input_of(map_, true);
  if (input.nodes.empty() || map_.groups.empty()) {
    return;
  }
  Group& group = map_.groups.front();
  std::vector<NodeId> wanted =
      choose_meta_voters(input, map_.settings.meta_voters_max, group.desired_voters);
  std::vector<NodeId> learners;
  for (const Node& node : map_.nodes) {
    if (node.state != NodeState::kRemoved && !contains(wanted, node.id)) {
      learners.push_back(node.id);
    }
  }
  if (wanted != group.desired_voters || learners != group.learners) {
    group.desired_voters = std::move(wanted);
    group.learners = std::move(learners);
    ++group.epoch;
  }
}

PlacementResult Topology::replan_data() {
  const PlacementInput input = placement_input_of(map_, false);
  PlacementResult result;
  if (input.nodes.empty() || map_.groups.empty()) {
    return result;
  }
  Placement current;
  std::vector<NodeId> leaders;
  std::vector<LeaderRule> rules;
  for (size_t i = 1; i < map_.groups.size(); ++i) {
    current.push_back(map_.groups[i].desired_voters);
    leaders.push_back(leader_by_count(map_.groups[i]));
    rules.push_back(map_.groups[i].leader_rule);
  }
  Placement wanted = place_replicas(input, current);
  leaders = spread_leaders(input, wanted, std::move(leaders), rules);
  for (size_t i = 1; i < map_.groups.size(); ++i) {
    Group& group = map_.groups[i];
    for (const NodeId replica : wanted[i - 1]) {
      if (!contains(group.desired_voters, replica)) {
        ++result.replicas_moved;
      }
    }
    const bool has_new_voters = std::exchange(group.desired_voters, wanted[i - 1]) != wanted[i - 1];
    const bool has_new_leader =
        leader_by_count(group) != leaders[i - 1] ||
        (!group.leader_by_count.none() && !may_lead_for_load(map_, group, group.preferred_leader));
    if (has_new_leader) {
      group.preferred_leader = leaders[i - 1];
      group.leader_by_count = NodeId();
      ++result.leaders_moved;
    }
    if (has_new_voters || has_new_leader) {
      ++group.epoch;
    }
  }
  return result;
}

// Merges a report of a Raft group's actual leader and members into the cluster map, and returns
// true if the map changed. The report with the highest term determines the leader. The report with
// the highest configuration index determines the members, whatever its term: a deposed leader may
// be the first to report a configuration that was committed during its term.
bool Topology::merge_report(const GroupReport& report) {
  ReportedMembership& stored = map_.group(report.group)->reported;
  const ReportedMembership& new_membership = report.reported;
  const bool is_first_report = stored.term.none();
  bool changed = false;
  if (is_first_report || new_membership.config_index > stored.config_index) {
    stored.config_index = new_membership.config_index;
    stored.members = new_membership.members;
    changed = true;
  }
  if (new_membership.term > stored.term) {
    stored.term = new_membership.term;
    stored.leader = new_membership.leader;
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
    ASSERT(!node.evicted ||
           (node.dead && node.state == NodeState::kDraining && !node.remove_after_drain));
  }
  for (size_t i = 0; i < map_.groups.size(); ++i) {
    const Group& group = map_.groups[i];
    ASSERT(group.id == GroupId(static_cast<uint32_t>(i)) && group.slot_begin == slot);
    slot = group.slot_end;
    ASSERT(is_strictly_ascending(group.desired_voters) && is_strictly_ascending(group.learners));
    for (const NodeId replica : group.desired_voters) {
      const Node* node = map_.node(replica);
      ASSERT(node != nullptr && !contains(group.learners, replica));
      ASSERT(node->state == NodeState::kActive, "a replica is assigned to an inactive node");
    }
    for (const NodeId learner : group.learners) {
      ASSERT(map_.node(learner) != nullptr);
      ASSERT(map_.node(learner)->state != NodeState::kRemoved);
    }
    if (!group.preferred_leader.none()) {
      ASSERT(contains(group.desired_voters, group.preferred_leader));
      ASSERT(!map_.node(group.preferred_leader)->dead,
             "the preferred leader must not be a dead node");
    }
    ASSERT(group.leader_by_count.none() || may_lead_for_load(map_, group, group.preferred_leader));
    ASSERT(i < 2 || group.desired_voters.size() == map_.groups[1].desired_voters.size());
  }
  ASSERT(slot == (map_.groups.empty() ? 0 : kSlots));
}

}  // namespace quorate::meta
