// SPDX-License-Identifier: Apache-2.0
#include "node/placement.h"

#include <algorithm>
#include <utility>

#include "base/limits.h"
#include "meta/topology.h"

namespace quorate::node {
namespace {

// The timeout of a command to the meta group. After a timeout, the next comparison of the actual
// and the wanted placement (a reconcile pass) resends the command if necessary.
constexpr Duration kSayTimeout = Duration::seconds(2);

// A reconcile pass compares the actual placement with the wanted one. Such passes may use at most
// 1/kReconcileShare of the event loop's time, even after expedite() has made them more frequent.
constexpr int kReconcileShare = 10;

// Leader balancing transfers at most 1/kBalanceShare of all groups at a time (but at least one
// group), because a transfer makes a group briefly unavailable.
constexpr size_t kBalanceShare = 128;

bool is_settled(const raft::Node& raft) {
  return !raft.config().joint() && raft.config_index() <= raft.commit();
}

meta::Members members_of(const raft::Config& config) {
  return {config.voters, config.outgoing, config.learners};
}

raft::ConfigChange change_of(const meta::ReconcileStep& step) {
  raft::ConfigChange change;
  for (const meta::MemberChange& one : step.changes) {
    change.changes.push_back({static_cast<raft::ChangeKind>(one.kind), one.node});
  }
  return change;
}

// Returns true if the group has the members that the cluster map asks for, and the map records the
// group's current term and configuration. It does not check that the preferred node is the leader.
bool is_as_wanted(const meta::Group& wanted, const raft::Node& raft) {
  const raft::Config& config = raft.config();
  return config.voters == wanted.wanted && config.learners == wanted.learners && is_settled(raft) &&
         wanted.reported.term == raft.term() && wanted.reported.config_index == raft.config_index();
}

// Returns the node that should lead the group, or zero if there is no preference. For a data group,
// the cluster map names that node. For the meta group, it is the live voter whose zone comes first
// in `leader_zones`, provided that this zone ranks above the current leader's zone.
NodeId preferred_leader(const meta::ClusterMap& map, const meta::Group& wanted, NodeId leader) {
  const meta::Node* best = map.node(leader);
  if (wanted.id != meta::kMetaGroup || best == nullptr) {
    return wanted.preferred;
  }
  const auto rank = [&map](const meta::Node* node) {
    return std::ranges::find(map.settings.leader_zones, node->site.zone);
  };
  for (const NodeId id : wanted.wanted) {
    const meta::Node* const voter = map.node(id);
    if (voter != nullptr && !voter->dead && rank(voter) < rank(best)) {
      best = voter;
    }
  }
  return best->id == leader ? NodeId() : best->id;
}

bool is_balanced(const meta::ClusterMap& map, const meta::Group& wanted, NodeId leader) {
  const NodeId preferred = preferred_leader(map, wanted, leader);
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
      needed_at_(now_) {
  node_.listeners().set_observer([this](GroupId group) {
    unreconciled_.insert(group);
    expedite();
  });
  node_.requests().set_routes([this](GroupId group) { return routes(group); });
  node_.replicas().create(meta::kMetaGroup);
  for (const GroupId group : node_.group_ids()) {
    unreconciled_.insert(group);
  }
  arm();
}

PlacementDriver::~PlacementDriver() {
  lifetime_.end();
  timer_.cancel(reconcile_timer_);
  node_.listeners().set_observer(nullptr);
  node_.requests().set_routes(nullptr);
}

void PlacementDriver::arm() {
  const Instant now = clock_.now();
  Duration pause;
  if (now < expedited_until_) {
    pause = std::clamp(reconcile_took_ * kReconcileShare, options_.expedited_interval,
                       options_.reconcile_interval);
  } else {
    pause = options_.reconcile_interval;
  }
  reconcile_at_ = now + pause;
  reconcile_timer_ = timer_.start(reconcile_at_, lifetime_.guard([this] {
    reconcile_timer_ = env::TimerId::kNone;
    reconcile();
    reconcile_took_ = clock_.now() - now_;
    arm();
  }));
}

void PlacementDriver::expedite() {
  const Instant now = clock_.now();
  expedited_until_ = now + options_.reconcile_interval * 2;
  if (reconcile_timer_ != env::TimerId::kNone &&
      reconcile_at_ > now + options_.expedited_interval) {
    timer_.cancel(reconcile_timer_);
    arm();
  }
}

const meta::State* PlacementDriver::state() const { return node_.meta_state(); }

const meta::ClusterMap* PlacementDriver::map() const {
  const meta::State* const known = state();
  if (known == nullptr) {
    return nullptr;
  }
  return &known->map();
}

bool PlacementDriver::leads(GroupId group) const {
  const Group* const here = node_.group(group);
  return here != nullptr && here->leads();
}

meta::StepReason PlacementDriver::reason(GroupId group) const {
  const auto found = led_.find(group);
  if (found == led_.end()) {
    return meta::StepReason::kAsWanted;
  }
  return found->second.reason;
}

void PlacementDriver::reconcile() {
  now_ = clock_.now();
  if (!node_.failure().ok()) {
    return;
  }
  if (is_needed()) {
    needed_at_ = now_;
  }
  if (node_.peers().is_removed()) {
    // A peer has reported that this node was removed. Do not wait for the cluster map to confirm
    // that, because a removed node may get no more updates of the map.
    node_.replicas().give_up_leadership();
  }
  const meta::ClusterMap* const map = this->map();
  if (map == nullptr) {
    found_cluster();
    return;
  }
  if (map->generation != generation_) {
    adopt(*map);
  }
  destroy_due(*map);
  const std::vector<GroupId> unreconciled(unreconciled_.begin(), unreconciled_.end());
  for (const GroupId id : unreconciled) {
    if (const meta::Group* const wanted = map->group(id); wanted != nullptr && leads(id)) {
      (void)reconcile_group(*wanted, false);
    } else {
      unreconciled_.erase(id);
      unbalanced_.erase(id);
      led_.erase(id);
    }
  }
  balance(*map);
  send_reports();
  keep_self(*map);
  watch_nodes(*map);
}

// ---- as any node -------------------------------------------------------------------------------

void PlacementDriver::adopt(const meta::ClusterMap& map) {
  generation_ = map.generation;
  expedite();
  adopt_peers(map);
  turns_ = meta::turns(map, options_.moves_per_node);
  keep_replicas(map);
  arriving_.clear();
  for (const meta::Group& group : map.groups) {
    for (const NodeId replica : group.wanted) {
      if (!group.reported.term.none() && !meta::contains(group.reported.members.voters, replica)) {
        arriving_.insert(replica);
      }
    }
    if (!leads(group.id)) {
      continue;
    }
    if (!is_as_wanted(group, node_.group(group.id)->raft())) {
      unreconciled_.insert(group.id);
    }
    if (!is_balanced(map, group, node_.id())) {
      unbalanced_.insert(group.id);
    }
  }
}

void PlacementDriver::adopt_peers(const meta::ClusterMap& map) {
  for (const meta::Node& peer : map.nodes) {
    if (peer.id == node_.id()) {
      continue;
    }
    if (peer.state == meta::NodeState::kRemoved) {
      addresses_.erase(peer.id);
      node_.remove_peer(peer.id);
    } else if (std::string& known = addresses_[peer.id]; known != peer.addresses.raft) {
      known = peer.addresses.raft;
      node_.set_peer(peer.id, known);
    }
  }
}

void PlacementDriver::keep_replicas(const meta::ClusterMap& map) {
  std::vector<meta::LocalReplica> local;
  for (const GroupId id : node_.group_ids()) {
    const raft::Node& raft = node_.group(id)->raft();
    local.push_back({id, std::min(raft.config_index(), raft.commit())});
  }
  const meta::LocalReplicaChanges work = meta::replica_work(map, node_.id(), local);
  node_.replicas().create(work.create);
  if (!work.create.empty() && node_.group(work.create.back()) == nullptr) {
    node_.note_retry("placement", Status(Code::kUnavailable, "a replica cannot be created"));
    generation_ = 0;  // a disk error; force the next pass to try again
  }
  std::map<GroupId, Instant> leaving;
  for (const GroupId id : work.destroy) {
    const auto since = leaving_.find(id);
    leaving[id] = since == leaving_.end() ? now_ : since->second;
  }
  leaving_ = std::move(leaving);
}

void PlacementDriver::destroy_due(const meta::ClusterMap& map) {
  if (leaving_.empty()) {
    return;
  }
  keep_replicas(map);  // check again: a replica's configuration can change while the map does not
  for (auto at = leaving_.begin(); at != leaving_.end();) {
    if (now_ - at->second >= options_.destroy_after && !leads(at->first)) {
      node_.replicas().destroy(at->first);
      unreconciled_.erase(at->first);
      unbalanced_.erase(at->first);
      led_.erase(at->first);
      at = leaving_.erase(at);
    } else {
      ++at;
    }
  }
}

void PlacementDriver::keep_self(const meta::ClusterMap& map) {
  const meta::Node* const self = map.node(node_.id());
  if (self == nullptr || self->state == meta::NodeState::kRemoved) {
    return;
  }
  // Report the node's zone and host before it asks for replicas (ActivateNode), because their
  // placement depends on that location.
  if (self->site != options_.site) {
    say(meta::SetNodeSite{self->id, options_.site});
  } else if (self->state == meta::NodeState::kJoining) {
    say(meta::ActivateNode{self->id});
  } else if (!options_.self.raft.empty() && self->addresses != options_.self) {
    say(meta::SetNodeAddresses{self->id, options_.self});
  }
}

bool PlacementDriver::removed() const {
  const meta::ClusterMap* const map = this->map();
  const meta::Node* const self = map == nullptr ? nullptr : map->node(node_.id());
  return node_.peers().is_removed() ||
         (self != nullptr && self->state == meta::NodeState::kRemoved);
}

// Returns false if this node was removed from the cluster and may exit. After a forced removal, a
// group may still need this node's vote to commit the membership change that drops the node. So the
// node keeps running while any local replica is a voter and knows a leader. Such a replica has
// probably not been dropped yet.
bool PlacementDriver::is_needed() const {
  if (!removed()) {
    return true;
  }
  const std::vector<GroupId> held = node_.group_ids();
  return std::any_of(held.begin(), held.end(), [this](GroupId id) {
    const raft::Node& raft = std::as_const(node_).group(id)->raft();
    const raft::Config& config = raft.config();
    return !raft.leader().none() && (meta::contains(config.voters, node_.id()) ||
                                     meta::contains(config.outgoing, node_.id()));
  });
}

std::vector<NodeId> PlacementDriver::routes(GroupId id) const {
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
  for (const NodeId replica : group->wanted) {
    add(replica);
  }
  return nodes;
}

// ---- as a group's leader -----------------------------------------------------------------------

bool PlacementDriver::reconcile_group(const meta::Group& wanted, bool may_balance) {
  Group& group = *node_.group(wanted.id);
  LedGroup& led = led_[wanted.id];
  if (led.term != group.raft().term()) {
    led = {group.raft().term(),        now_, Index(), Instant(), now_ + options_.balance_after,
           meta::StepReason::kAsWanted};
  }
  note_report(wanted, group);
  const bool was_seen = !led.last_seen.none();
  const meta::LeaderView view = view_of(wanted, group, led, may_balance && now_ >= led.balance_at);
  const meta::ReconcileStep step = meta::next_step(wanted, view);
  // A learner is promoted only once it has caught up, which means that it has reached `last_seen`,
  // a recent end of the leader's log. Update that index only every 1.5 round trips. Otherwise a
  // distant follower could never reach it under constant writes.
  if (now_ - led.seen_at >= group.raft().round_trip() * 3 / 2) {
    led.last_seen = group.raft().last_index();
    led.seen_at = now_;
  }
  led.reason = step.reason;
  if (!is_balanced(*map(), wanted, node_.id())) {
    unbalanced_.insert(wanted.id);
  }
  execute_step(step, group, led);
  const bool is_reported = reports_.empty() || reports_.back().group != wanted.id;
  if (was_seen && step.reason == meta::StepReason::kAsWanted && is_reported) {
    unreconciled_.erase(wanted.id);
  }
  return step.kind == meta::StepKind::kTransfer && step.reason == meta::StepReason::kBalance;
}

// Transfers a few leaderships to the nodes that the map prefers. It continues after the group that
// the last call handled, so that a group that cannot be transferred does not starve the others.
void PlacementDriver::balance(const meta::ClusterMap& map) {
  if (unbalanced_.empty() || now_ < next_balance_) {
    return;
  }
  next_balance_ = now_ + options_.balance_interval;
  const size_t moves_max = std::max<size_t>(1, map.groups.size() / kBalanceShare);
  if (moves_max > 1 && node_.replicas().leaderless().size() > moves_max) {
    return;  // many groups are electing leaders; transfers would slow them down
  }
  size_t moves = 0;
  auto at = unbalanced_.upper_bound(balanced_last_);
  for (size_t left = unbalanced_.size(); left > 0 && moves < moves_max; --left) {
    if (at == unbalanced_.end()) {
      at = unbalanced_.begin();
    }
    const GroupId id = *at;
    const meta::Group* const wanted = map.group(id);
    if (wanted == nullptr || !leads(id) || is_balanced(map, *wanted, node_.id())) {
      at = unbalanced_.erase(at);
      continue;
    }
    ++at;
    balanced_last_ = id;
    // Do not transfer leadership to a node that is receiving snapshots, or would be a worse leader.
    meta::Group target = *wanted;
    target.preferred = preferred_leader(map, *wanted, node_.id());
    const HeartbeatReport report = node_.peers().report_of(target.preferred);
    if (arriving_.contains(target.preferred) ||
        !report.can_succeed(node_.peers().report_of(node_.id()))) {
      continue;
    }
    if (const auto led = led_.find(id); led == led_.end() || now_ >= led->second.balance_at) {
      if (reconcile_group(target, true)) {
        ++moves;
      }
    }
  }
}

meta::LeaderView PlacementDriver::view_of(const meta::Group& wanted, const Group& group,
                                          const LedGroup& led, bool may_balance) const {
  const raft::Node& raft = group.raft();
  meta::LeaderView view;
  view.self = node_.id();
  view.config = members_of(raft.config());
  view.settled = is_settled(raft);
  view.has_turn = std::binary_search(turns_.begin(), turns_.end(), wanted.id);
  view.may_balance = may_balance;
  // A peer counts as caught up if it has reached `last_seen`, a recent end of the leader's log.
  for (const raft::PeerView& peer : raft.peers()) {
    const bool near = !led.last_seen.none() && peer.match >= led.last_seen && !peer.snapshotting;
    const bool live = peer.active && node_.peers().is_alive(peer.node);
    view.peers.push_back({peer.node, live, near, peer.doubted});
  }
  view.peers.push_back({node_.id(), true, true, raft.doubted()});
  const auto invite = [&](NodeId node) {
    if (!meta::names(view.config, node) && node != node_.id()) {
      view.peers.push_back({node, node_.peers().is_alive(node), false});
    }
  };
  for (const NodeId replica : wanted.wanted) {
    invite(replica);
  }
  for (const NodeId learner : wanted.learners) {
    invite(learner);
  }
  return view;
}

void PlacementDriver::execute_step(const meta::ReconcileStep& step, Group& group, LedGroup& led) {
  switch (step.kind) {
    case meta::StepKind::kNone: return;
    case meta::StepKind::kChange:
      // If Raft rejects the change (uncommitted entries, a transfer in progress), the next pass
      // retries.
      (void)group.propose_config(change_of(step));
      expedite();
      return;
    case meta::StepKind::kTransfer:
      if (step.reason == meta::StepReason::kBalance) {
        led.balance_at = now_ + options_.balance_after;
      }
      (void)group.transfer(step.target);
      return;
  }
}

void PlacementDriver::note_report(const meta::Group& wanted, const Group& group) {
  const raft::Node& raft = group.raft();
  const meta::ReportedMembership& known = wanted.reported;
  const bool is_newer = raft.term() > known.term || raft.config_index() > known.config_index;
  if (is_newer && is_settled(raft) && reports_.size() < limits::kBatchItemsMax) {
    reports_.push_back(
        {wanted.id, {raft.term(), node_.id(), raft.config_index(), members_of(raft.config())}});
  }
}

void PlacementDriver::send_reports() {
  if (reports_.empty() || reporting_) {
    reports_.clear();  // later passes rebuild the reports that the cluster map still lacks
    return;
  }
  reporting_ = true;
  propose(
      meta::ReportGroups{std::exchange(reports_, {})},
      [this](const meta::Answer& answer) {
        reporting_ = false;
        note(answer);
      },
      /*is_internal=*/true);
}

// ---- as the leader of group 0 ------------------------------------------------------------------

// Proposes the Bootstrap command, which creates the cluster map of a new cluster, at the highest
// format level that all founding nodes support. Does nothing until this leader has applied the
// entries of earlier terms, which may already contain a Bootstrap. A second Bootstrap could have a
// higher level, and would then raise the cluster's format level without the operator asking for it.
void PlacementDriver::found_cluster() {
  const Group* const here = node_.group(meta::kMetaGroup);
  if (!leads(meta::kMetaGroup) || saying_ ||
      here->raft().term_at(here->applied()) != here->raft().term()) {
    return;
  }
  if (const std::optional<meta::Bootstrap> bootstrap = node_.bootstrapper().first_map()) {
    uint8_t level = node_.peers().level_of(node_.id());
    for (const meta::NodeSpec& initial_member : bootstrap->nodes) {
      level = std::min(level, node_.peers().level_of(initial_member.id));
    }
    saying_ = true;
    propose_at_level(*bootstrap, level, [this](const meta::Answer& answer) {
      saying_ = false;
      note(answer);
    });
  }
}

void PlacementDriver::watch_nodes(const meta::ClusterMap& map) {
  if (!leads(meta::kMetaGroup)) {
    health_.clear();
    return;
  }
  for (const meta::Node& node : map.nodes) {
    if (node.state == meta::NodeState::kRemoved || node.state == meta::NodeState::kJoining) {
      continue;
    }
    const bool alive = node_.peers().is_alive(node.id);
    NodeLiveness& health = health_[node.id];
    if (health.alive != alive || health.since == Instant()) {
      health = {alive, now_};
    }
    const Duration timeout = alive ? options_.alive_after : options_.dead_after;
    // Mark a node as dead in the cluster map once it has been unreachable for `dead_after`. Clear
    // the mark once the node has been reachable for `alive_after`.
    if (node.dead == alive && now_ - health.since >= timeout) {
      say(meta::SetNodeDead{node.id, !alive});
    }
  }
  evict(map);
}

// Evicts a node that has been silent for evict_after, so that its replicas are recreated elsewhere.
// That period restarts when the meta group gets a new leader.
//
// Nothing is evicted until every node's `dead` flag in the cluster map is up to date. Otherwise
// may_evict(), which sees only the map, could count on nodes that a network partition has just cut
// off.
void PlacementDriver::evict(const meta::ClusterMap& map) {
  const bool is_map_behind = std::ranges::any_of(map.nodes, [this](const meta::Node& node) {
    const bool is_watched =
        node.state == meta::NodeState::kActive || node.state == meta::NodeState::kDraining;
    return is_watched && node.dead == health_.at(node.id).alive;
  });
  if (options_.evict_after == Duration() || is_map_behind) {
    return;
  }
  for (const meta::Node& node : map.nodes) {
    if (node.dead && node.state == meta::NodeState::kActive &&
        now_ - health_.at(node.id).since >= options_.evict_after &&
        meta::may_evict(map, node.id).ok()) {
      return say(meta::EvictNode{node.id});
    }
  }
}

// ---- commands to the meta group ----------------------------------------------------------------

void PlacementDriver::say(const meta::Command& command) {
  if (!saying_) {
    saying_ = true;
    propose(
        command,
        [this](const meta::Answer& answer) {
          saying_ = false;
          note(answer);
        },
        /*is_internal=*/true);
  }
}

// If a command to the meta group has failed, records the failure for the log and the metrics. A
// later reconcile pass resends the command if necessary.
void PlacementDriver::note(const meta::Answer& answer) {
  if (!answer.ok()) {
    node_.note_retry("placement", answer.status());
  }
}

// Enables a new data format by proposing a no-op (an empty ReportGroups) at the new format level.
// That is enough, because the cluster's active level is the highest level of any entry in the meta
// group's log. The no-op also locks out older releases: an old node halts when it reaches that
// entry, even if the node started with an empty data directory.
void PlacementDriver::finalize_upgrade(Done done) {
  const meta::ClusterMap* const known = map();
  if (known == nullptr) {
    return done(Status(Code::kUnavailable, "this node has not loaded the cluster map yet"));
  }
  std::vector<NodeId> members;
  uint8_t level = node_.active_level();
  for (const meta::Node& node : known->nodes) {
    if (node.state != meta::NodeState::kRemoved) {
      members.push_back(node.id);
      level = std::max(level, node_.peers().level_of(node.id));
    }
  }
  for (const NodeId member : members) {
    const std::string name = "node " + std::to_string(member.value());
    if (!node_.peers().is_alive(member)) {
      return done(Status(Code::kPreconditionFailed,
                         name + " does not respond; start it with the new release, or remove it"));
    }
    if (const uint8_t its = node_.peers().level_of(member); its < level) {
      return done(Status(Code::kPreconditionFailed,
                         name + " runs an older release (format level " + std::to_string(its) +
                             " instead of " + std::to_string(level) + "); upgrade it first"));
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
  node_.requests().propose(
      {.group = meta::kMetaGroup,
       .service = state::ServiceId::kMeta,
       .session = {},
       .body = body,
       .timeout = kSayTimeout,
       .level = level,
       .is_internal = is_internal},
      lifetime_.guard([done = std::move(done)](const Status& status, std::string_view answer,
                                               const state::AnswerOrigin&) mutable {
        done(status.ok() ? meta::decode_answer(answer) : meta::Answer(status));
      }));
}

void PlacementDriver::propose(const meta::Command& command, Done done, bool is_internal) {
  propose_at_level(command, 0, std::move(done), is_internal);
}

}  // namespace quorate::node
