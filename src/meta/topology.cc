// SPDX-License-Identifier: Apache-2.0
#include "meta/topology.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/hash.h"
#include "base/limits.h"
#include "meta/placement.h"

namespace quorate::meta {
namespace {

std::string text(NodeId node) { return "node " + std::to_string(node.value()); }

Status refuse(Code code, std::string message) { return Status(code, std::move(message)); }

Node make_node(const NodeSpec& spec, NodeState state, Stamp at) {
  Node node;
  node.id = spec.id;
  node.addresses = spec.addresses;
  node.weight = spec.weight;
  node.state = state;
  node.changed_at = at;
  return node;
}

void set_state(Node& node, NodeState state, Stamp at) {
  node.state = state;
  node.changed_at = at;
  node.leaving = node.leaving && state == NodeState::kDraining;
  node.evicted = false;
}

// Returns true if the node ids are sorted and have no duplicates.
bool ascending(const std::vector<NodeId>& nodes) {
  for (size_t i = 1; i < nodes.size(); ++i) {
    if (nodes[i - 1] >= nodes[i]) {
      return false;
    }
  }
  return true;
}

Status check_addresses(const Addresses& addresses) {
  if (addresses.raft.empty()) {
    return refuse(Code::kInvalidArgument, "a node must have a raft address");
  }
  for (const std::string* address : {&addresses.raft, &addresses.http, &addresses.resp}) {
    if (address->size() > limits::kAddressBytesMax) {
      return refuse(Code::kTooLarge, "an address is too long");
    }
  }
  return Status::success();
}

Status check_site(const NodeLocation& site) {
  if (std::max(site.zone.size(), site.host.size()) > limits::kNameBytesMax) {
    return refuse(Code::kTooLarge, "the name of the zone or host is too long");
  }
  return Status::success();
}

Status check_spec(const NodeSpec& spec) {
  RETURN_IF_ERROR(check_addresses(spec.addresses));
  if (spec.weight > kWeightMax) {
    return refuse(Code::kInvalidArgument,
                  "the weight must be between 0 and " + std::to_string(kWeightMax));
  }
  return Status::success();
}

Status check_replication(uint32_t replication) {
  if (replication == 0 || replication > limits::kReplicasMax) {
    return refuse(Code::kInvalidArgument, "the replication factor must be between 1 and " +
                                              std::to_string(limits::kReplicasMax));
  }
  return Status::success();
}

Status check_bootstrap(const Bootstrap& command) {
  if (command.settings.cluster_id == 0) {
    return refuse(Code::kInvalidArgument, "a cluster needs an id");
  }
  RETURN_IF_ERROR(check_replication(command.settings.replication));
  if (command.settings.meta_voters_max == 0 ||
      command.settings.meta_voters_max > limits::kReplicasMax) {
    return refuse(Code::kInvalidArgument, "the number of meta voters must be between 1 and " +
                                              std::to_string(limits::kReplicasMax));
  }
  if (command.groups == 0 || command.groups > kSlots) {
    return refuse(Code::kInvalidArgument,
                  "the number of groups must be between 1 and " + std::to_string(kSlots));
  }
  if (command.nodes.empty() || command.nodes.size() > limits::kNodesMax) {
    return refuse(Code::kInvalidArgument,
                  "the number of nodes must be between 1 and " + std::to_string(limits::kNodesMax));
  }
  bool can_host = false;
  for (const NodeSpec& spec : command.nodes) {
    RETURN_IF_ERROR(check_spec(spec));
    if (spec.id.none()) {
      return refuse(Code::kInvalidArgument, "each founding node must have an id");
    }
    can_host = can_host || spec.weight > 0;
    for (const NodeSpec& other : command.nodes) {
      if (&other != &spec && (other.id == spec.id || other.addresses.raft == spec.addresses.raft)) {
        return refuse(Code::kInvalidArgument, text(spec.id) + " is listed twice");
      }
    }
  }
  if (!can_host) {
    return refuse(Code::kInvalidArgument, "no node has a weight above zero");
  }
  return Status::success();
}

Status check_members(const Members& members) {
  for (const auto* part : {&members.voters, &members.outgoing, &members.learners}) {
    if (part->size() > limits::kNodesMax || !ascending(*part)) {
      return refuse(Code::kInvalidArgument, "the members of a group must be sorted and distinct");
    }
  }
  if (members.voters.empty()) {
    return refuse(Code::kInvalidArgument, "a group must have voters");
  }
  return Status::success();
}

}  // namespace

// Like the other commands, Bootstrap succeeds if there is nothing to change, and then keeps the
// map's generation (version). So the sender can safely repeat it after a lost response.
Answer Topology::apply(const Bootstrap& command, Stamp at) {
  RETURN_IF_ERROR(check_bootstrap(command));
  if (bootstrapped()) {
    if (map_.settings.cluster_id == command.settings.cluster_id) {
      return Success(EmptyResult{map_.generation});
    }
    return refuse(Code::kAlreadyExists, "a cluster with another id already exists");
  }
  map_.settings = command.settings;
  for (const NodeSpec& spec : command.nodes) {
    map_.nodes.push_back(make_node(spec, NodeState::kActive, at));
  }
  std::sort(map_.nodes.begin(), map_.nodes.end(),
            [](const Node& a, const Node& b) { return a.id < b.id; });
  make_groups(command.groups);
  const PlacementResult placed = replan();
  for (Group& group : map_.groups) {
    // The initial placement becomes the Raft configuration with which every replica starts.
    group.birth = group.wanted;
  }
  return Success(EmptyResult{placed.generation});
}

Answer Topology::apply(const AddNode& command, Stamp at) {
  const NodeSpec& spec = command.node;
  RETURN_IF_ERROR(check_spec(spec));
  // If this request is a retry, return the node id that the first attempt has assigned.
  if (const Node* known = joining_at(spec.addresses.raft);
      known != nullptr && (spec.id.none() || spec.id == known->id)) {
    return Success(AddNodeResult{known->id, map_.settings.cluster_id, map_.generation});
  }
  RETURN_IF_ERROR(check_free(spec.addresses.raft, command.replaces));
  RETURN_IF_ERROR(check_new(spec));
  Node node = make_node(spec, NodeState::kJoining, at);
  if (node.id.none()) {
    // An id is never used twice. `ids_spent` is the highest id among the removed nodes that are no
    // longer in the map.
    node.id = std::max(map_.nodes.back().id, map_.ids_spent).next();
  }
  if (!command.replaces.none()) {
    RETURN_IF_ERROR(may_replace(command.replaces, node.id));
    node.replaces = command.replaces;
  }
  const auto place = std::lower_bound(map_.nodes.begin(), map_.nodes.end(), node.id,
                                      [](const Node& a, NodeId id) { return a.id < id; });
  const NodeId id = node.id;
  map_.nodes.insert(place, std::move(node));
  forget_removed();
  const PlacementResult placed = replan();
  return Success(AddNodeResult{id, map_.settings.cluster_id, placed.generation});
}

Answer Topology::apply(const ActivateNode& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.state != NodeState::kJoining) {
    // The node was activated before. A repeated command must not cancel a drain that has begun
    // since.
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kActive, at);
  node.dead = false;
  // If this node replaces another, it takes over that node's replicas only now, because data groups
  // are only placed on active nodes.
  Node* source = map_.node(node.replaces);
  if (source != nullptr && source->state != NodeState::kRemoved) {
    hand_share(*source, node, at);
  }
  const PlacementResult placed = replan();
  remove_who_left(at);
  return Success(placed);
}

Answer Topology::apply(const SetNodeAddresses& command, Stamp at) {
  RETURN_IF_ERROR(check_addresses(command.addresses));
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(check_free(command.addresses.raft, command.node));
  Node& node = **found;
  if (node.addresses != command.addresses) {
    node.addresses = command.addresses;
    node.changed_at = at;
    touch();
  }
  return Success(EmptyResult{map_.generation});
}

Answer Topology::apply(const SetNodeWeight& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  if (command.weight > kWeightMax) {
    return refuse(Code::kInvalidArgument,
                  "the weight must be between 0 and " + std::to_string(kWeightMax));
  }
  Node& node = **found;
  if (command.weight == 0) {
    RETURN_IF_ERROR(may_lose(node));
  }
  if (node.weight == command.weight) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.weight = command.weight;
  node.changed_at = at;
  return Success(replan());
}

Answer Topology::apply(const DrainNode& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  RETURN_IF_ERROR(may_lose(node));
  // If the node is already draining as requested, there is nothing to do. The exception is a node
  // that is draining because it was dead for too long (`evicted`). That drain would be cancelled if
  // the node came back, so the code below turns it into a regular drain.
  if (node.state == NodeState::kDraining && !node.evicted &&
      (node.leaving || !command.then_remove)) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kDraining, at);
  node.leaving = node.leaving || command.then_remove;
  const PlacementResult placed = replan();
  remove_who_left(at);
  return Success(placed);
}

Answer Topology::apply(const ResumeNode& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.state == NodeState::kJoining) {
    return refuse(Code::kPreconditionFailed, text(node.id) + " has not joined yet");
  }
  if (node.state == NodeState::kActive) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  set_state(node, NodeState::kActive, at);
  return Success(replan());
}

Answer Topology::apply(const RemoveNode& command, Stamp at) {
  // find() is not used, because it fails for a removed node, and a repeated removal must succeed.
  Node* node = map_.node(command.node);
  if (node == nullptr) {
    return refuse(Code::kNotFound, text(command.node) + " is not known");
  }
  if (node->state == NodeState::kRemoved) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  const auto needing = std::count_if(map_.groups.begin(), map_.groups.end(),
                                     [&](const Group& group) { return needs(group, node->id); });
  if (!command.force && needing > 0) {
    return refuse(
        Code::kPreconditionFailed,
        text(node->id) + " is needed by " + std::to_string(needing) + " groups; drain it first");
  }
  if (node->state == NodeState::kActive && node->weight > 0 && hosts() == 1) {
    return refuse(Code::kPreconditionFailed, "no node would be left");
  }
  set_state(*node, NodeState::kRemoved, at);
  return Success(replan());
}

Answer Topology::apply(const ReplaceNode& command, Stamp at) {
  const Result<Node*> found = find(command.target);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(may_replace(command.source, command.target));
  Node& target = **found;
  // The target is still joining, so only record the replacement. ActivateNode moves the replicas.
  if (target.state == NodeState::kJoining) {
    target.replaces = command.source;
    target.changed_at = at;
    touch();
    return Success(PlacementResult{0, 0, map_.generation});
  }
  hand_share(*map_.node(command.source), target, at);
  const PlacementResult placed = replan();
  remove_who_left(at);
  return Success(placed);
}

Answer Topology::apply(const SetNodeDead& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.dead == command.dead) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.dead = command.dead;
  node.changed_at = at;
  // `evicted` means that the node is being drained because it was dead for too long. It has just
  // come back, so cancel the drain.
  if (node.evicted) {
    set_state(node, NodeState::kActive, at);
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
Answer Topology::apply(const ReportGroups& command, Stamp at) {
  if (command.reports.size() > limits::kBatchItemsMax) {
    return refuse(Code::kTooLarge, "too many reports at once");
  }
  for (const GroupReport& report : command.reports) {
    if (map_.group(report.group) == nullptr) {
      return refuse(Code::kNotFound,
                    "group " + std::to_string(report.group.value()) + " is not known");
    }
    if (report.reported.term.none()) {
      return refuse(Code::kInvalidArgument, "a report must have a term");
    }
    RETURN_IF_ERROR(check_members(report.reported.members));
  }
  bool changed = false;
  for (const GroupReport& report : command.reports) {
    changed = merge_report(report) || changed;
  }
  if (changed) {
    touch();
    remove_who_left(at);
  }
  return Success(EmptyResult{map_.generation});
}

Answer Topology::apply(const Rebalance&, Stamp) {
  const ClusterMap before = map_;
  const PlacementResult placed = replan();
  if (placed.replicas_moved == 0 && placed.leaders_moved == 0) {
    // Nothing has changed, so undo the increment of the generation that replan() always makes.
    map_.generation = before.generation;
    ASSERT(map_ == before, "a rebalance without moves must not change the cluster map");
    return Success(PlacementResult{0, 0, map_.generation});
  }
  return Success(placed);
}

Answer Topology::apply(const SetNodeSite& command, Stamp at) {
  RETURN_IF_ERROR(check_site(command.site));
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  Node& node = **found;
  if (node.site == command.site) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  node.site = command.site;
  node.changed_at = at;
  return Success(replan());
}

Answer Topology::apply(const SetLeaderZones& command, Stamp) {
  for (const std::string& zone : command.zones) {
    RETURN_IF_ERROR(check_site({.zone = zone}));
    const bool is_known = std::ranges::any_of(map_.nodes, [&zone](const Node& node) {
      return node.state != NodeState::kRemoved && node.site.zone == zone;
    });
    if (zone.empty() || !is_known) {
      return refuse(Code::kNotFound, "no node is in the zone '" + zone + "'");
    }
    if (std::ranges::count(command.zones, zone) > 1) {
      return refuse(Code::kInvalidArgument, "the zone '" + zone + "' is named twice");
    }
  }
  if (map_.settings.leader_zones == command.zones) {
    return Success(PlacementResult{0, 0, map_.generation});
  }
  map_.settings.leader_zones = command.zones;
  return Success(replan());
}

Answer Topology::apply(const EvictNode& command, Stamp at) {
  const Result<Node*> found = find(command.node);
  RETURN_IF_ERROR(found);
  RETURN_IF_ERROR(may_evict(map_, command.node));
  set_state(**found, NodeState::kDraining, at);
  // set_state() clears this flag, so it is set afterwards.
  (*found)->evicted = true;
  return Success(replan());
}

// ---- placement, eviction and reports ------------------------------------------------------------

namespace {

// Returns the input for the placement functions, with the active nodes as candidates. Nodes of
// weight zero hold no data groups, so they are included only if `meta` is set: they may still vote
// in the meta group.
PlacementInput rules_of(const ClusterMap& map, bool meta) {
  PlacementInput rules;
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

// Evicting a dead node recreates its replicas on other nodes. That is refused if more than a third
// of the nodes are dead. That suggests a network failure rather than broken machines, and copying
// their data would overload the remaining nodes. Nodes that were already evicted count as dead
// members until their replicas have moved.
Status may_evict(const ClusterMap& map, NodeId id) {
  const Node* const node = map.node(id);
  if (node == nullptr || node->state != NodeState::kActive || !node->dead) {
    return refuse(Code::kPreconditionFailed, "only an active node that is dead can be evicted");
  }
  size_t members = 0;
  size_t dead = 0;
  for (const Node& each : map.nodes) {
    const auto needs_it = [&each](const Group& group) { return needs(group, each.id); };
    if (each.state == NodeState::kActive ||
        (each.state == NodeState::kDraining && std::ranges::any_of(map.groups, needs_it))) {
      ++members;
      if (each.dead) {
        ++dead;
      }
    }
  }
  const PlacementInput all = rules_of(map, false);
  std::vector<CandidateNode> living = all.nodes;
  std::erase_if(living, [](const CandidateNode& each) { return !each.may_lead; });
  if (living.size() < all.replication) {
    return refuse(Code::kPreconditionFailed, "no other node is left to take its replicas");
  }
  if (3 * dead > members) {
    return refuse(Code::kPreconditionFailed, "more than a third of the nodes are dead");
  }
  const FailureDomainLimits before(all.nodes, all.replication);
  const FailureDomainLimits after(living, all.replication);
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

// Returns the number of nodes on which data groups may be placed: the active ones with a weight
// above zero.
size_t Topology::hosts() const {
  return static_cast<size_t>(std::count_if(
      map_.nodes.begin(), map_.nodes.end(),
      [](const Node& node) { return node.state == NodeState::kActive && node.weight > 0; }));
}

// Fails if, without this node, too few nodes would be left for the replication factor.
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
    return refuse(Code::kNotFound,
                  text(source) + " cannot be replaced: it is unknown or was removed");
  }
  if (leaving->state == NodeState::kJoining) {
    return refuse(Code::kPreconditionFailed,
                  text(source) + " has no replicas yet, because it is still joining");
  }
  const Node* taking = map_.node(target);
  if (taking != nullptr && taking->state == NodeState::kDraining) {
    return refuse(Code::kPreconditionFailed, text(target) + " is being drained");
  }
  for (const Node& node : map_.nodes) {
    if (node.replaces == source && node.id != target && node.state == NodeState::kJoining) {
      return refuse(Code::kPreconditionFailed,
                    text(source) + " is being replaced by " + text(node.id) + " already");
    }
  }
  for (const Group& group : map_.groups) {
    if (group.id != kMetaGroup && contains(group.wanted, target)) {
      return refuse(Code::kPreconditionFailed, text(target) +
                                                   " already has replicas of its own; only a new "
                                                   "node without replicas can replace another one");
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
    return refuse(Code::kQuotaExceeded, "the cluster has reached its limit of nodes");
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
                  text(spec.id) + " was used before; node ids are never reused");
  }
  return Status::success();
}

// Removed nodes stay in the cluster map at first. This erases the oldest of them once the map has
// more than twice as many entries as a cluster may have nodes.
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
    // Node::group_of_slot() divides the slots with the same formula; the two must agree.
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

PlacementResult Topology::replan() {
  replan_meta();
  PlacementResult placed = replan_data();
  touch();
  placed.generation = map_.generation;
  return placed;
}

// Chooses the voters of the meta group. Every other node that is not removed becomes a learner, so
// that it receives the cluster map.
void Topology::replan_meta() {
  const PlacementInput rules = rules_of(map_, true);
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

PlacementResult Topology::replan_data() {
  const PlacementInput rules = rules_of(map_, false);
  PlacementResult placed;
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
      if (!contains(group.wanted, replica)) {
        ++placed.replicas_moved;
      }
    }
    if (group.preferred != leaders[i - 1]) {
      ++placed.leaders_moved;
    }
    if (group.wanted != wanted[i - 1] || group.preferred != leaders[i - 1]) {
      group.wanted = std::move(wanted[i - 1]);
      group.preferred = leaders[i - 1];
      ++group.epoch;
    }
  }
  return placed;
}

// Merges a report of a Raft group's actual leader and members into the cluster map, and returns
// true if the map changed. The report with the highest term determines the leader. The report with
// the highest configuration index determines the members, whatever its term: a deposed leader may
// be the first to report a configuration that was committed during its term.
bool Topology::merge_report(const GroupReport& report) {
  ReportedMembership& known = map_.group(report.group)->reported;
  const ReportedMembership& new_membership = report.reported;
  const bool first = known.term.none();
  bool changed = false;
  if (first || new_membership.config_index > known.config_index) {
    known.config_index = new_membership.config_index;
    known.members = new_membership.members;
    changed = true;
  }
  if (new_membership.term > known.term) {
    known.term = new_membership.term;
    known.leader = new_membership.leader;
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
      ASSERT(node->state == NodeState::kActive, "a replica is assigned to an inactive node");
    }
    for (const NodeId learner : group.learners) {
      ASSERT(map_.node(learner) != nullptr);
      ASSERT(map_.node(learner)->state != NodeState::kRemoved);
    }
    if (!group.preferred.none()) {
      ASSERT(contains(group.wanted, group.preferred));
      ASSERT(!map_.node(group.preferred)->dead, "the preferred leader must not be a dead node");
    }
    ASSERT(i < 2 || group.wanted.size() == map_.groups[1].wanted.size());
  }
  ASSERT(slot == (map_.groups.empty() ? 0 : kSlots));
}

}  // namespace quorate::meta
