// SPDX-License-Identifier: Apache-2.0
#include "node/placement.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "meta/topology.h"

namespace quorate::node {
namespace {

// The timeout of a command to the meta group. After a timeout, the next comparison of the actual
// and the wanted placement (a reconcile pass) resends the command if necessary.
constexpr Duration kMetaCommandTimeout = Duration::seconds(2);

// A reconcile pass compares the actual placement with the wanted one. Such passes may use at most
// 1/kReconcileTimeDivisor of the event loop's time, even after expedite() has made them more
// frequent.
constexpr int kReconcileTimeDivisor = 10;

// Leader balancing transfers at most 1/kGroupsPerTransfer of all groups at a time (but at least one
// group), because a transfer makes a group briefly unavailable.
constexpr size_t kGroupsPerTransfer = 128;
// A busy leader keeps a group until it has been calm for PlacementOptions::balance_after, because
// the load would move with the group. It does not wait longer than this, because a node that leads
// too many groups may never become calm.
constexpr Duration kBusyLeaderWaitMax = Duration::seconds(30);

// This object is in the catalogue until a new cluster has chosen its replication factor. It holds
// PlacementOptions::initial_size as a decimal number.
constexpr char kInitialSizeObject[] = "initial-size";

bool is_config_committed(const raft::Node& raft) {
  return !raft.config().joint() && raft.config_index() <= raft.commit();
}

meta::Members members_of(const raft::Config& config) {
  return {config.voters, config.outgoing, config.learners};
}

raft::ConfigChange to_config_change(const meta::ReconcileStep& step) {
  raft::ConfigChange change;
  for (const meta::MemberChange& member_change : step.changes) {
    change.changes.push_back(
        {static_cast<raft::ChangeKind>(member_change.kind), member_change.node});
  }
  return change;
}

// Returns true if the group has the members that the cluster map asks for, and the map records the
// group's current term and configuration. It does not check that the preferred node is the leader.
bool matches_placement(const meta::Group& desired, const raft::Node& raft) {
  const raft::Config& config = raft.config();
  return config.voters == desired.desired_voters && config.learners == desired.learners &&
         is_config_committed(raft) && desired.reported.term == raft.term() &&
         desired.reported.config_index == raft.config_index();
}

// Returns the node that should lead the group, or zero if there is no preference. For a data group,
// the cluster map names that node. For the meta group, it is the pinned voter, or else the live
// voter whose zone comes first in `leader_zones`, if that zone ranks above the current leader's.
NodeId preferred_leader(const meta::ClusterMap& map, const meta::Group& desired, NodeId leader) {
  const meta::Node* best = map.node(leader);
  if (desired.id != meta::kMetaGroup || best == nullptr) {
    return desired.preferred_leader;
  }
  const auto rank = [&map](const meta::Node* node) {
    return std::ranges::find(map.settings.leader_zones, node->location.zone);
  };
  for (const NodeId id : desired.desired_voters) {
    const meta::Node* const voter = map.node(id);
    if (voter == nullptr || voter->dead) {
      continue;
    }
    if (id == desired.leader_rule.pinned) {
      return id;
    }
    if (rank(voter) < rank(best)) {
      best = voter;
    }
  }
  return best->id == leader ? NodeId() : best->id;
}

bool is_balanced(const meta::ClusterMap& map, const meta::Group& desired, NodeId leader) {
  const NodeId preferred = preferred_leader(map, desired, leader);
  return preferred.none() || preferred == leader;
}

static_assert(static_cast<int>(meta::MemberChangeKind::kVoter) ==
              static_cast<int>(raft::ChangeKind::kAddVoter));
static_assert(static_cast<int>(meta::MemberChangeKind::kLearner) ==
              static_cast<int>(raft::ChangeKind::kAddLearner));
static_assert(static_cast<int>(meta::MemberChangeKind::kRemove) ==
              static_cast<int>(raft::ChangeKind::kRemove));

}  // namespace

PlacementDriver::PlacementDriver(Node& node, env::Clock& clock, env::Timer& timer,
                                 PlacementOptions options)
    : node_(node),
      clock_(clock),
      timer_(timer),
      options_(std::move(options)),
      now_(clock.now()),
      last_needed_at_(now_) {
  node_.listeners().set_role_observer([this](GroupId group) {
    unreconciled_groups_.insert(group);
    expedite();
  });
  node_.dispatcher().set_replica_lookup([this](GroupId group) { return replica_nodes(group); });
  node_.report_has_location(options_.location != meta::NodeLocation());
  node_.replicas().create(meta::kMetaGroup);
  for (const GroupId group : node_.group_ids()) {
    unreconciled_groups_.insert(group);
  }
  arm_timer();
}

PlacementDriver::~PlacementDriver() {
  lifetime_.end();
  timer_.cancel(reconcile_timer_);
  node_.listeners().set_role_observer(nullptr);
  node_.dispatcher().set_replica_lookup(nullptr);
}

void PlacementDriver::arm_timer() {
  const Instant now = clock_.now();
  Duration pause;
  if (now < expedited_until_) {
    pause = std::clamp(last_reconcile_time_ * kReconcileTimeDivisor, options_.expedited_interval,
                       options_.reconcile_interval);
  } else {
    pause = options_.reconcile_interval;
  }
  reconcile_at_ = now + pause;
  reconcile_timer_ = timer_.start(reconcile_at_, lifetime_.guard([this] {
    reconcile_timer_ = env::TimerId::kNone;
    reconcile();
    last_reconcile_time_ = clock_.now() - now_;
    arm_timer();
  }));
}

void PlacementDriver::expedite() {
  const Instant now = clock_.now();
  expedited_until_ = now + options_.reconcile_interval * 2;
  if (reconcile_timer_ != env::TimerId::kNone &&
      reconcile_at_ > now + options_.expedited_interval) {
    timer_.cancel(reconcile_timer_);
    arm_timer();
  }
}

const meta::State* PlacementDriver::state() const { return node_.meta_state(); }

const meta::ClusterMap* PlacementDriver::map() const {
  const meta::State* const meta_state = state();
  if (meta_state == nullptr) {
    return nullptr;
  }
  return &meta_state->map();
}

bool PlacementDriver::is_leader(GroupId group) const {
  const Group* const local_group = node_.group(group);
  return local_group != nullptr && local_group->is_leader();
}

void PlacementDriver::reconcile() {
  now_ = clock_.now();
  if (!node_.failure().ok()) {
    return;
  }
  if (is_node_needed()) {
    last_needed_at_ = now_;
  }
  if (node_.peers().is_removed()) {
    // A peer has reported that this node was removed. Do not wait for the cluster map to confirm
    // that, because a removed node may get no more updates of the map.
    node_.replicas().transfer_all_leaderships();
  }
  const meta::ClusterMap* const map = this->map();
  if (map == nullptr) {
    bootstrap_cluster();
    return;
  }
  if (map->generation != generation_) {
    apply_map(*map);
  }
  destroy_removable(*map);
  const std::vector<GroupId> unreconciled(unreconciled_groups_.begin(), unreconciled_groups_.end());
  for (const GroupId id : unreconciled) {
    if (const meta::Group* const desired = map->group(id); desired != nullptr && is_leader(id)) {
      (void)reconcile_group(*desired, false);
    } else {
      unreconciled_groups_.erase(id);
      unbalanced_groups_.erase(id);
      led_groups_.erase(id);
    }
  }
  balance_leaders(*map);
  send_reports();
  reconcile_own_record(*map);
  update_node_liveness(*map);
  choose_replication(*map);
  balance_load(*map);
}

// ---- as any node --------------------------------------------------------------------------------

void PlacementDriver::apply_map(const meta::ClusterMap& map) {
  generation_ = map.generation;
  expedite();
  update_peers(map);
  movable_groups_ = meta::groups_allowed_to_move(map, options_.moves_per_node);
  reconcile_replicas(map);
  nodes_awaiting_replicas_.clear();
  for (const meta::Group& group : map.groups) {
    for (const NodeId replica : group.desired_voters) {
      if (!group.reported.term.none() && !meta::contains(group.reported.members.voters, replica)) {
        nodes_awaiting_replicas_.insert(replica);
      }
    }
    if (!is_leader(group.id)) {
      continue;
    }
    if (!matches_placement(group, node_.group(group.id)->raft()) ||
        use_of(group.id) != group.leader_rule.use) {
      unreconciled_groups_.insert(group.id);
    }
    if (!is_balanced(map, group, node_.id())) {
      unbalanced_groups_.insert(group.id);
    }
  }
}

void PlacementDriver::update_peers(const meta::ClusterMap& map) {
  for (const meta::Node& peer : map.nodes) {
    if (peer.id == node_.id()) {
      continue;
    }
    if (peer.state == meta::NodeState::kRemoved) {
      addresses_.erase(peer.id);
      node_.remove_peer(peer.id);
    } else if (std::string& known_address = addresses_[peer.id];
               known_address != peer.addresses.raft) {
      known_address = peer.addresses.raft;
      node_.set_peer(peer.id, known_address);
    }
  }
}

void PlacementDriver::reconcile_replicas(const meta::ClusterMap& map) {
  std::vector<meta::LocalReplica> local;
  for (const GroupId id : node_.group_ids()) {
    const raft::Node& raft = node_.group(id)->raft();
    local.push_back({id, std::min(raft.config_index(), raft.commit())});
  }
  const meta::LocalReplicaChanges changes = meta::local_replica_changes(map, node_.id(), local);
  node_.replicas().create(changes.create);
  if (!changes.create.empty() && node_.group(changes.create.back()) == nullptr) {
    node_.report_retry("placement", Status(Code::kUnavailable, "a replica cannot be created"));
    generation_ = 0;  // a disk error; force the next pass to try again
  }
  std::map<GroupId, Instant> removable;
  for (const GroupId id : changes.destroy) {
    const auto since = removable_since_.find(id);
    removable[id] = since == removable_since_.end() ? now_ : since->second;
  }
  removable_since_ = std::move(removable);
  for (const meta::LocalReplica& replica : local) {
    using enum Group::Placement;
    const bool is_leaving = std::ranges::binary_search(changes.leaving, replica.group);
    const Group::Placement placement = is_leaving ? kLeaving : kAssigned;
    node_.group(replica.group)
        ->set_placement(removable_since_.contains(replica.group) ? kRemoved : placement);
  }
}

void PlacementDriver::destroy_removable(const meta::ClusterMap& map) {
  if (removable_since_.empty()) {
    return;
  }
  reconcile_replicas(
      map);  // check again: a replica's configuration can change while the map does not
  for (auto at = removable_since_.begin(); at != removable_since_.end();) {
    if (now_ - at->second >= options_.destroy_after && !is_leader(at->first)) {
      node_.replicas().destroy(at->first);
      unreconciled_groups_.erase(at->first);
      unbalanced_groups_.erase(at->first);
      led_groups_.erase(at->first);
      at = removable_since_.erase(at);
    } else {
      ++at;
    }
  }
}

void PlacementDriver::reconcile_own_record(const meta::ClusterMap& map) {
  const meta::Node* const self = map.node(node_.id());
  if (self == nullptr || self->state == meta::NodeState::kRemoved) {
    return;
  }
  // Report the node's zone and host before it asks for replicas (ActivateNode), because their
  // placement depends on that location.
  if (self->location != options_.location) {
    propose_if_idle(meta::SetNodeLocation{self->id, options_.location});
  } else if (self->state == meta::NodeState::kJoining) {
    propose_if_idle(meta::ActivateNode{self->id});
  } else if (!options_.advertised_addresses.raft.empty() &&
             self->addresses != options_.advertised_addresses) {
    propose_if_idle(meta::SetNodeAddresses{self->id, options_.advertised_addresses});
  }
}

bool PlacementDriver::is_removed() const {
  const meta::ClusterMap* const map = this->map();
  const meta::Node* const self = map == nullptr ? nullptr : map->node(node_.id());
  return node_.peers().is_removed() ||
         (self != nullptr && self->state == meta::NodeState::kRemoved);
}

// Returns false if this node was removed from the cluster and may exit. After a forced removal, a
// group may still need this node's vote to commit the membership change that drops the node. So the
// node keeps running while any local replica is a voter and knows a leader. Such a replica has
// probably not been dropped yet.
bool PlacementDriver::is_node_needed() const {
  if (!is_removed()) {
    return true;
  }
  const std::vector<GroupId> local_groups = node_.group_ids();
  return std::ranges::any_of(local_groups, [this](GroupId id) {
    const raft::Node& raft = std::as_const(node_).group(id)->raft();
    const raft::Config& config = raft.config();
    return !raft.leader().none() && (meta::contains(config.voters, node_.id()) ||
                                     meta::contains(config.outgoing, node_.id()));
  });
}

std::vector<NodeId> PlacementDriver::replica_nodes(GroupId id) const {
  const meta::ClusterMap* const map = this->map();
  const meta::Group* const group = map == nullptr ? nullptr : map->group(id);
  std::vector<NodeId> nodes;
  if (group == nullptr) {
    return nodes;
  }
  const auto add = [&](NodeId node) {
    if (node != node_.id() && !node.none() && !meta::contains(nodes, node)) {
      nodes.push_back(node);
    }
  };
  add(group->reported.leader);
  for (const NodeId voter : group->reported.members.voters) {
    add(voter);
  }
  for (const NodeId replica : group->desired_voters) {
    add(replica);
  }
  return nodes;
}

// ---- as a group's leader ------------------------------------------------------------------------

bool PlacementDriver::reconcile_group(const meta::Group& desired, bool may_balance) {
  Group& group = *node_.group(desired.id);
  LeaderGroupState& led_group = led_groups_[desired.id];
  if (led_group.term != group.raft().term()) {
    led_group = {group.raft().term(), now_, Index(), Instant(), now_ + options_.balance_after};
  }
  queue_report(desired, group);
  const meta::GroupUse use = use_of(desired.id);
  if (use != desired.leader_rule.use) {
    // A keyspace that is being created may turn out to be volatile, so the leader stays for now.
    led_group.may_balance_at = now_ + options_.balance_after;
    propose_if_idle(meta::ReportGroupUse{desired.id, use});
  }
  const bool has_index_sample = !led_group.sampled_last_index.none();
  const meta::LeaderView view =
      leader_view(desired, group, led_group, may_balance && now_ >= led_group.may_balance_at);
  const meta::ReconcileStep step = meta::next_step(desired, view);
  // A learner is promoted only once it has caught up, which means that it has reached
  // `sampled_last_index`, a recent end of the leader's log. Update that index only every 1.5 round
  // trips. Otherwise a distant follower could never reach it under constant writes.
  if (now_ - led_group.sampled_at >= group.raft().round_trip() * 3 / 2) {
    led_group.sampled_last_index = group.raft().last_index();
    led_group.sampled_at = now_;
  }
  if (!is_balanced(*map(), desired, node_.id())) {
    unbalanced_groups_.insert(desired.id);
  }
  execute_step(step, group, led_group);
  const bool is_reported =
      (reports_.empty() || reports_.back().group != desired.id) && use == desired.leader_rule.use;
  if (has_index_sample && step.reason == meta::StepReason::kConverged && is_reported) {
    unreconciled_groups_.erase(desired.id);
  }
  return step.kind == meta::StepKind::kTransfer && step.reason == meta::StepReason::kBalance;
}

// Transfers a few leaderships to the nodes that the map prefers. It continues after the group that
// the last call handled, so that a group that cannot be transferred does not starve the others.
void PlacementDriver::balance_leaders(const meta::ClusterMap& map) {
  if (unbalanced_groups_.empty() || now_ < next_balance_) {
    return;
  }
  next_balance_ = now_ + options_.balance_interval;
  const size_t moves_max = std::max<size_t>(1, map.groups.size() / kGroupsPerTransfer);
  if (moves_max > 1 && node_.replicas().leaderless().size() > moves_max) {
    return;  // many groups are electing leaders; transfers would slow them down
  }
  const HeartbeatReport own_report = node_.peers().report_of(node_.id());
  size_t moves = 0;
  auto at = unbalanced_groups_.upper_bound(balance_cursor_);
  for (size_t left = unbalanced_groups_.size(); left > 0 && moves < moves_max; --left) {
    if (at == unbalanced_groups_.end()) {
      at = unbalanced_groups_.begin();
    }
    const GroupId id = *at;
    const meta::Group* const desired = map.group(id);
    if (desired == nullptr || !is_leader(id) || is_balanced(map, *desired, node_.id())) {
      at = unbalanced_groups_.erase(at);
      continue;
    }
    ++at;
    balance_cursor_ = id;
    if (node_.group(id)->count_volatile_partitions() > 0) {
      unreconciled_groups_.insert(id);  // the map may not know of them yet
      continue;                         // the next leader would start without their values
    }
    meta::Group target = *desired;
    target.preferred_leader = preferred_leader(map, *desired, node_.id());
    const bool is_pinned = target.preferred_leader == desired->leader_rule.pinned;
    const auto led_group = led_groups_.find(id);
    if (led_group != led_groups_.end() && own_report.is_event_loop_busy() && !is_pinned &&
        now_ < led_group->second.leader_since + kBusyLeaderWaitMax) {
      led_group->second.may_balance_at = now_ + options_.balance_after;
    }
    // Do not transfer leadership to a node that is receiving snapshots, or would be a worse leader.
    // A busy node would serve the group no better, and might soon lose it again.
    const HeartbeatReport report = node_.peers().report_of(target.preferred_leader);
    if (nodes_awaiting_replicas_.contains(target.preferred_leader) ||
        (report.is_event_loop_busy() && !is_pinned) || !report.can_take_over_from(own_report)) {
      continue;
    }
    if (led_group == led_groups_.end() || now_ >= led_group->second.may_balance_at) {
      if (reconcile_group(target, true)) {
        ++moves;
      }
    }
  }
}

meta::GroupUse PlacementDriver::use_of(GroupId id) const {
  if (id == meta::kMetaGroup) {
    return {};
  }
  return {state()->keyspace_count(id, node_.identity().partitions) > 0,
          node_.group(id)->count_volatile_partitions() > 0 ? node_.id() : NodeId()};
}

meta::LeaderView PlacementDriver::leader_view(const meta::Group& desired, const Group& group,
                                              const LeaderGroupState& led_group,
                                              bool may_balance) const {
  const raft::Node& raft = group.raft();
  meta::LeaderView view;
  view.self = node_.id();
  view.config = members_of(raft.config());
  view.is_config_stable = is_config_committed(raft);
  view.may_move_replicas =
      std::binary_search(movable_groups_.begin(), movable_groups_.end(), desired.id);
  view.may_balance = may_balance;
  if (find_log_keepers_) {
    view.log_keepers = find_log_keepers_(desired, view.config);
  }
  // A peer counts as caught up if it has reached `sampled_last_index`, a recent end of the leader's
  // log.
  for (const raft::PeerView& peer : raft.peers()) {
    const bool is_caught_up = !led_group.sampled_last_index.none() &&
                              peer.match >= led_group.sampled_last_index && !peer.snapshotting;
    const bool is_live = peer.active && node_.peers().is_alive(peer.node);
    view.peers.push_back({peer.node, is_live, is_caught_up, peer.vote_unreliable});
  }
  view.peers.push_back({node_.id(), true, true, raft.is_vote_unreliable()});
  const auto add_new_node = [&](NodeId node) {
    if (!meta::is_member(view.config, node) && node != node_.id()) {
      view.peers.push_back({node, node_.peers().is_alive(node), false});
    }
  };
  for (const NodeId replica : desired.desired_voters) {
    add_new_node(replica);
  }
  for (const NodeId learner : desired.learners) {
    add_new_node(learner);
  }
  return view;
}

void PlacementDriver::execute_step(const meta::ReconcileStep& step, Group& group,
                                   LeaderGroupState& led_group) {
  switch (step.kind) {
    case meta::StepKind::kNone: return;
    case meta::StepKind::kChange:
      // If Raft rejects the change (uncommitted entries, a transfer in progress), the next pass
      // retries.
      (void)group.propose_config(to_config_change(step));
      expedite();
      return;
    case meta::StepKind::kTransfer:
      if (step.reason == meta::StepReason::kBalance) {
        led_group.may_balance_at = now_ + options_.balance_after;
      }
      (void)group.transfer_leadership(step.target);
      return;
  }
}

void PlacementDriver::queue_report(const meta::Group& desired, const Group& group) {
  const raft::Node& raft = group.raft();
  const meta::ReportedMembership& reported = desired.reported;
  const bool is_newer = raft.term() > reported.term || raft.config_index() > reported.config_index;
  if (is_newer && is_config_committed(raft) && reports_.size() < limits::kBatchItemsMax) {
    reports_.push_back(
        {desired.id, {raft.term(), node_.id(), raft.config_index(), members_of(raft.config())}});
  }
}

void PlacementDriver::send_reports() {
  if (reports_.empty() || report_in_flight_) {
    reports_.clear();  // later passes rebuild the reports that the cluster map still lacks
    return;
  }
  report_in_flight_ = true;
  propose(
      meta::ReportGroups{std::exchange(reports_, {})},
      [this](const meta::Answer& answer) {
        report_in_flight_ = false;
        record_failure(answer);
      },
      /*is_internal=*/true);
}

// ---- as the leader of group 0 -------------------------------------------------------------------

// Proposes the Bootstrap command, which creates the cluster map of a new cluster, at the highest
// format level that all founding nodes support. Does nothing until this leader has applied the
// entries of earlier terms, which may already contain a Bootstrap. A second Bootstrap could have a
// higher level, and would then raise the cluster's format level without the operator asking for it.
void PlacementDriver::bootstrap_cluster() {
  const Group* const group = node_.group(meta::kMetaGroup);
  if (!is_leader(meta::kMetaGroup) || command_in_flight_ ||
      group->raft().term_at(group->applied()) != group->raft().term()) {
    return;
  }
  if (const std::optional<meta::Bootstrap> bootstrap = node_.bootstrapper().bootstrap_command()) {
    uint8_t level = node_.peers().level_of(node_.id());
    for (const meta::NodeSpec& initial_member : bootstrap->nodes) {
      level = std::min(level, node_.peers().level_of(initial_member.id));
    }
    command_in_flight_ = true;
    propose_at_level(*bootstrap, level, [this](const meta::Answer& answer) {
      command_in_flight_ = false;
      record_failure(answer);
    });
    if (options_.initial_size >= meta::kLargeClusterReplicas) {
      propose_at_level(meta::CreateObject{state::ServiceId::kNode, kInitialSizeObject, 1,
                                          std::to_string(options_.initial_size)},
                       level, [this](const meta::Answer& answer) { record_failure(answer); });
    }
  }
}

// Raises the replication factor of a new cluster to five, unless its zones or hosts are safer with
// three. The founders cannot begin with five replicas: each computes the first members of the
// groups by itself, before it knows the zones and the releases of the others.
void PlacementDriver::choose_replication(const meta::ClusterMap& map) {
  if (!is_leader(meta::kMetaGroup)) {
    return;
  }
  const auto pending = state()->object(state::ServiceId::kNode, kInitialSizeObject);
  uint32_t initial_size = 0;
  if (!pending.has_value() || !parse_whole_number(pending->options, initial_size)) {
    return;
  }
  // An empty location in the map may also mean that the node has not reported its location yet.
  const auto is_location_known = [this](const meta::CandidateNode& candidate) {
    return candidate.location != meta::NodeLocation() ||
           (node_.peers().is_alive(candidate.node) &&
            !node_.peers().report_of(candidate.node).has_location);
  };
  const std::vector<meta::CandidateNode> nodes = meta::primary_nodes(map);
  if (nodes.size() < initial_size || !std::ranges::all_of(nodes, is_location_known)) {
    return;
  }
  const auto replicas =
      static_cast<uint32_t>(meta::best_voter_count(nodes, meta::kLargeClusterReplicas));
  if (replicas > map.settings.replication) {
    return propose_if_idle(meta::SetReplication{replicas});
  }
  propose_if_idle(meta::DeleteObject{state::ServiceId::kNode, kInitialSizeObject});
}

void PlacementDriver::update_node_liveness(const meta::ClusterMap& map) {
  if (!is_leader(meta::kMetaGroup)) {
    liveness_.clear();
    return;
  }
  for (const meta::Node& node : map.nodes) {
    if (node.state == meta::NodeState::kRemoved || node.state == meta::NodeState::kJoining) {
      continue;
    }
    const bool alive = node_.peers().is_alive(node.id);
    NodeLiveness& liveness = liveness_[node.id];
    if (liveness.alive != alive || liveness.since == Instant()) {
      liveness = {alive, now_};
    }
    const Duration timeout = alive ? options_.alive_after : options_.dead_after;
    // Mark a node as dead in the cluster map once it has been unreachable for `dead_after`. Clear
    // the mark once the node has been reachable for `alive_after`.
    if (node.dead == alive && now_ - liveness.since >= timeout) {
      propose_if_idle(meta::SetNodeDead{node.id, !alive});
    }
  }
  evict_dead_nodes(map);
}

// Evicts a node that has been silent for evict_after, so that its replicas are recreated elsewhere.
// That period restarts when the meta group gets a new leader.
//
// Nothing is evicted until every node's `dead` flag in the cluster map is up to date. Otherwise
// check_can_evict(), which sees only the map, could count on nodes that a network partition has
// just cut off.
void PlacementDriver::evict_dead_nodes(const meta::ClusterMap& map) {
  const bool is_map_behind = std::ranges::any_of(map.nodes, [this](const meta::Node& node) {
    const bool is_monitored =
        node.state == meta::NodeState::kActive || node.state == meta::NodeState::kDraining;
    return is_monitored && node.dead == liveness_.at(node.id).alive;
  });
  if (options_.evict_after == Duration() || is_map_behind) {
    return;
  }
  for (const meta::Node& node : map.nodes) {
    if (node.dead && node.state == meta::NodeState::kActive &&
        now_ - liveness_.at(node.id).since >= options_.evict_after &&
        meta::check_can_evict(map, node.id).ok()) {
      return propose_if_idle(meta::EvictNode{node.id});
    }
  }
}

// If the command is lost, the balancer finds the imbalance again.
void PlacementDriver::balance_load(const meta::ClusterMap& map) {
  if (!is_leader(meta::kMetaGroup) || node_.active_level() < meta::kLevel6) {
    return load_balancer_.reset();
  }
  if (now_ < next_load_sample_ || command_in_flight_) {
    return;
  }
  next_load_sample_ = now_ + meta::LoadBalancer::kSampleInterval;
  const Peers& peers = node_.peers();
  const auto can_take_over = [&](NodeId source, NodeId target) {
    return peers.is_alive(target) && !nodes_awaiting_replicas_.contains(target) &&
           peers.report_of(target).can_take_over_from(peers.report_of(source));
  };
  std::vector<meta::LeaderMove> moves =
      load_balancer_.add_sample(map, peers.all_loads(), now_, can_take_over);
  if (!moves.empty()) {
    propose_if_idle(meta::MoveLeaders{std::move(moves)});
  }
}

// ---- commands to the meta group -----------------------------------------------------------------

void PlacementDriver::propose_if_idle(const meta::Command& command) {
  if (!command_in_flight_) {
    command_in_flight_ = true;
    propose(
        command,
        [this](const meta::Answer& answer) {
          command_in_flight_ = false;
          record_failure(answer);
        },
        /*is_internal=*/true);
  }
}

// If a command to the meta group has failed, records the failure for the log and the metrics. A
// later reconcile pass resends the command if necessary.
void PlacementDriver::record_failure(const meta::Answer& answer) {
  if (!answer.ok()) {
    node_.report_retry("placement", answer.status());
  }
}

void PlacementDriver::set_replication(uint32_t replicas, Done done) {
  propose(meta::DeleteObject{state::ServiceId::kNode, kInitialSizeObject},
          [this, replicas, done = std::move(done)](meta::Answer answer) mutable {
            if (!answer.ok() && answer.status().code() != Code::kNotFound) {
              return done(std::move(answer));
            }
            propose(meta::SetReplication{replicas}, std::move(done));
          });
}

// Enables a new data format by proposing a no-op (an empty ReportGroups) at the new format level.
// That is enough, because the cluster's active level is the highest level of any entry in the meta
// group's log. The no-op also locks out older releases: an old node halts when it reaches that
// entry, even if the node started with an empty data directory.
void PlacementDriver::finalize_upgrade(Done done) {
  const meta::ClusterMap* const cluster_map = map();
  if (cluster_map == nullptr) {
    return done(Status(Code::kUnavailable, "this node has not loaded the cluster map yet"));
  }
  std::vector<NodeId> members;
  uint8_t level = node_.active_level();
  for (const meta::Node& node : cluster_map->nodes) {
    if (node.state != meta::NodeState::kRemoved) {
      members.push_back(node.id);
      level = std::max(level, node_.peers().level_of(node.id));
    }
  }
  for (const NodeId member : members) {
    const std::string name = str_format("node {}", member);
    if (!node_.peers().is_alive(member)) {
      return done(Status(Code::kPreconditionFailed,
                         name + " does not respond; start it with the new release, or remove it"));
    }
    if (const uint8_t member_level = node_.peers().level_of(member); member_level < level) {
      return done(Status(
          Code::kPreconditionFailed,
          str_format("{} runs an older release (format level {} instead of {}); upgrade it first",
                     name, member_level, level)));
    }
  }
  propose_at_level(meta::ReportGroups(), level,
                   [this, level, done = std::move(done)](meta::Answer answer) mutable {
                     if (answer.ok()) {
                       node_.activate_level(level);
                     }
                     done(std::move(answer));
                   });
}

// Sends a command to the meta group, marked with the format level `level`. It bypasses
// Node::propose(), which would refuse a level that the cluster has not enabled yet.
void PlacementDriver::propose_at_level(const meta::Command& command, uint8_t level, Done done,
                                       bool is_internal) {
  const std::string body = meta::encode_command(command);
  node_.dispatcher().propose(
      {.group = meta::kMetaGroup,
       .service = state::ServiceId::kMeta,
       .session = {},
       .body = body,
       .timeout = kMetaCommandTimeout,
       .level = level,
       .is_internal = is_internal},
      lifetime_.guard([done = std::move(done)](const Status& status, std::string_view answer,
                                               const state::AnswerOrigin&) mutable {
        done(status.ok() ? meta::decode_answer(answer) : meta::Answer(status));
      }));
}

void PlacementDriver::propose(const meta::Command& command, Done done, bool is_internal) {
  const uint8_t level = meta::level_of(command);
  if (level > node_.active_level()) {
    return done(
        Status(Code::kPreconditionFailed, state::not_finalized_error("the request", level)));
  }
  propose_at_level(command, level, std::move(done), is_internal);
}

}  // namespace quorate::node
