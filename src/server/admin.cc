// SPDX-License-Identifier: Apache-2.0
#include "server/admin.h"

#include <algorithm>
#include <iterator>
#include <memory>
#include <set>
#include <utility>

#include "base/format.h"
#include "base/when_all.h"
#include "login/budget.h"
#include "meta/state.h"
#include "meta/topology.h"
#include "os/process.h"
#include "server/access/certificates.h"
#include "server/config/processes.h"
#include "server/console/leadership_transfer.h"
#include "server/monitors/quorum_risks.h"
#include "server/monitors/set_metric.h"
#include "server/services/all_services.h"
#include "server/services/cache_service_host.h"
#include "server/version.h"

namespace quorate::server {

void CatchUpTracker::start_checks(const std::vector<GroupId>& groups, Instant deadline) {
  for (const GroupId group : groups) {
    LagCheck& check = lag_checks_.try_emplace(group, LagCheck{deadline}).first->second;
    check.deadline = std::min(check.deadline, deadline);
  }
}

size_t CatchUpTracker::count_lagging(Instant now, const std::set<GroupId>& ignored) {
  // Stop tracking a replica once it is gone, has applied the log index that its leader reported, or
  // is a learner. A learner may lag without harm, because it is not part of any quorum.
  std::erase_if(lag_checks_, [this](const auto& entry) {
    const auto& [id, check] = entry;
    const node::Group* const group = std::as_const(node_).group(id);
    return group == nullptr || meta::contains(group->raft().config().learners, node_.id()) ||
           (check.target_index.has_value() && group->applied() >= *check.target_index);
  });
  size_t count = 0;
  for (auto& [id, check] : lag_checks_) {
    if (!std::exchange(check.is_index_requested, true)) {
      request_read_index(id);
    }
    if (check.deadline <= now && !ignored.contains(id)) {
      ++count;
    }
  }
  return count;
}

void CatchUpTracker::request_read_index(GroupId group) {
  const std::string ready_query = state::encode_ready_query({});
  node_.query({.group = group,
               .service = group.none() ? state::ServiceId::kMeta : all_services().front().id,
               .mode = {},
               .body = ready_query,
               .timeout = Duration::seconds(2)},
              lifetime_.guard([this, group](const Status& status, std::string_view,
                                            const state::AnswerOrigin& origin) {
                if (lag_checks_.contains(group)) {
                  LagCheck& check = lag_checks_.at(group);
                  check.is_index_requested = status.ok();
                  check.target_index = status.ok() ? std::optional(origin.index) : std::nullopt;
                }
              }));
}

namespace {

// A group may have no leader for this long before the node becomes unready. That is enough for
// several elections, so a normal failover is not reported as an outage.
constexpr Duration kLeaderlessReadyGrace = Duration::seconds(2);
// A replica that has not known a leader since the node started waits this long for the first
// election. Only then does the node become ready in spite of that group.
constexpr Duration kFirstElectionGrace = Duration::seconds(5);
// The node becomes unready if one command blocks its group for this long, because the other
// requests for that group then time out.
constexpr Duration kBlockedGroupTimeout = Duration::seconds(10);
// The node becomes unready if one flush of the log takes this long: the disk is frozen or failing.
constexpr Duration kHungDiskTimeout = Duration::seconds(3);
constexpr Duration kTransferTimeout = Duration::seconds(2);
// Before the cluster status lists a peer as ready, the peer is asked to confirm. This is the
// timeout for that, in addition to the round-trip time. It must be short, because clients that
// discover the nodes wait only a second for the status.
constexpr Duration kConfirmTimeout = Duration::millis(500);
// How long a node with an empty data directory waits for the cluster map before it warns of
// possible data loss. An empty directory is normal while a new node is joining.
constexpr Duration kJoinGrace = Duration::seconds(10);
constexpr char kNoResponse[] = "it does not respond";
constexpr char kSavingBeforeStop[] = "the node is saving cached values before it stops";

const char* describe_stop(node::Node& node, bool is_draining) {
  const auto has_unsaved = [](const auto& buffer) { return buffer->unsaved_count() != 0; };
  if (std::ranges::any_of(node.cache().write_buffers(), has_unsaved)) {
    return kSavingBeforeStop;
  }
  return is_draining ? "the node is draining before it stops" : "the node is stopping";
}

std::string request_timeout_reason(const node::Node& node, const OutageTracker& outages,
                                   Instant now) {
  for (const auto& [group, failed_at] : node.timed_out_requests().latest) {
    if (now - failed_at <= node::TimedOutRequests::kUnreadyFor &&
        !outages.is_down(group, failed_at)) {
      return str_format(
          "a request to group {} has timed out; look for long commands and missing nodes", group);
    }
  }
  return {};
}

std::string role_name(raft::Role role) {
  switch (role) {
    case raft::Role::kFollower: return "follower";
    case raft::Role::kPreCandidate: return "pre-candidate";
    case raft::Role::kCandidate: return "candidate";
    case raft::Role::kLeader: return "leader";
  }
  return "follower";
}

http::PeerStatus peer_status(const raft::PeerView& peer, Index last) {
  http::PeerStatus status;
  status.node = peer.node;
  status.active = peer.active;
  status.learner = peer.learner;
  status.snapshotting = peer.snapshotting;
  status.match_index = peer.match;
  status.lag_entries = last > peer.match ? last - peer.match : 0;
  return status;
}

// Fills `status` from the local replica of the group. A replica that is not a voter may know no
// leader even though the group has one. In that case `status` keeps the leader, term and members
// that the caller took from the cluster map.
void fill_from_replica(const node::Group& group, NodeId self, http::GroupStatus& status) {
  const node::GroupView view = group.view();
  const auto contains_self = [self](const std::vector<NodeId>& nodes) {
    return std::ranges::contains(nodes, self);
  };
  if (contains_self(view.config.voters) || !view.leader.none()) {
    status.leader = view.leader;
    status.term = view.term;
    status.voters = view.config.voters;
    status.learners = view.config.learners;
  }
  status.role = role_name(view.role);
  if (contains_self(view.config.learners)) {
    status.role = "learner";
  }
  status.commit = view.commit;
  status.applied = view.applied;
  status.first_index = view.first_index;
  status.last_index = view.last_index;
  status.pending_requests = view.pending_requests;
  status.memory_bytes = view.machine_bytes;
  status.digest = view.digest;
  status.damaged = view.has_log_holes;
  for (const raft::PeerView& peer : view.peers) {
    if (peer.node != self) {
      status.peers.push_back(peer_status(peer, view.last_index));
    }
  }
}

uint64_t entries_to_apply(const node::Node& node) {
  uint64_t entries = 0;
  for (const GroupId id : node.group_ids()) {
    const node::Group& group = *node.group(id);
    entries += std::max(group.raft().commit(), group.applied()) - group.applied();
  }
  return entries;
}

// Returns the live nodes that hear from fewer peers than another node does.
std::set<NodeId> find_badly_connected(const node::Node& node) {
  const node::Peers& peers = node.peers();
  std::set<NodeId> found = {node.id()};
  node::HeartbeatReport best_connected_report = peers.report_of(node.id());
  for (const NodeId peer : peers.all()) {
    if (peers.is_alive(peer)) {
      found.insert(peer);
      best_connected_report.live_peers =
          std::max(best_connected_report.live_peers, peers.report_of(peer).live_peers);
    }
  }
  std::erase_if(found, [&](NodeId id) {
    return !peers.report_of(id).has_fewer_live_peers_than(best_connected_report);
  });
  return found;
}

Result<http::PlannedMoveCounts> planned_moves_of(const meta::Answer& answer) {
  RETURN_IF_ERROR(answer);
  http::PlannedMoveCounts counts;
  if (const auto* added = std::get_if<meta::AddNodeResult>(&*answer)) {
    counts.node = added->node;
    counts.map_generation = added->generation;
  } else if (const auto* placement_result = std::get_if<meta::PlacementResult>(&*answer)) {
    counts.replicas_to_move = placement_result->replicas_moved;
    counts.leaders_to_move = placement_result->leaders_moved;
    counts.map_generation = placement_result->generation;
  } else if (const auto* empty_result = std::get_if<meta::EmptyResult>(&*answer)) {
    counts.map_generation = empty_result->generation;
  }
  return counts;
}

// The processes of a machine stop together, so the warning of one holds for all.
void block_stop_if_unsaved(const http::NodeStatus& reporter,
                           const std::vector<std::string>& warnings, http::ClusterStatus& status) {
  if (std::ranges::none_of(warnings,
                           [](auto& text) { return text.starts_with(kUnsavedWarning); })) {
    return;
  }
  for (http::NodeStatus& node : status.nodes) {
    if (node.id == reporter.id ||
        (!node.host.empty() && node.host == reporter.host && node.zone == reporter.zone)) {
      node.stop_blocked_reason = "write_back values cannot be saved now";
    }
  }
}

// The placement of replicas ignores pins, so a new node may take the replica of a pinned one.
bool is_pin_lost(const meta::Group& group) {
  const NodeId pinned = group.leader_rule.pinned;
  return !pinned.none() && !meta::contains(group.desired_voters, pinned);
}

}  // namespace

NodeAdmin::NodeAdmin(const Dependencies& deps)
    : deps_(deps),
      started_at_(deps.clock.now()),
      certificate_expiry_(certificate_expiry(deps.config.tls_certificate)),
      catch_up_(deps.node),
      outages_(deps.node, deps.clock) {}

void NodeAdmin::reload_certificate_expiry() {
  certificate_expiry_ = certificate_expiry(deps_.config.tls_certificate);
}

// The time of the backup is only kept in memory, so a restart loses it. The alert for old backups
// therefore takes the maximum of this metric over the last days.
void NodeAdmin::record_backup() {
  set_gauge(deps_.metrics, "quorate_backup_completed_timestamp_seconds",
            "When the last backup through this node was completed, in seconds since 1970.",
            static_cast<uint64_t>(deps_.clock.wall().millis() / 1'000));
}

std::string NodeAdmin::cluster_id() const {
  const meta::ClusterMap* const cluster_map = map();
  if (cluster_map == nullptr) {
    return {};
  }
  return str_format("{:016x}", cluster_map->settings.cluster_nonce);
}

NodeId NodeAdmin::leader_of(GroupId group) const {
  const node::Group* local_group = deps_.node.group(group);
  if (local_group != nullptr) {
    return local_group->raft().leader();
  }
  const meta::ClusterMap* cluster_map = map();
  const meta::Group* entry = cluster_map == nullptr ? nullptr : cluster_map->group(group);
  if (entry == nullptr) {
    return NodeId();
  }
  return entry->reported.leader;
}

std::string NodeAdmin::leader_http_address(GroupId group) {
  const NodeId leader = leader_of(group);
  const meta::ClusterMap* cluster_map = map();
  const meta::Node* node = cluster_map == nullptr ? nullptr : cluster_map->node(leader);
  if (node == nullptr) {
    return "";
  }
  return node->addresses.http;
}

void NodeAdmin::list_nodes(http::ClusterStatus& status) const {
  const meta::ClusterMap* cluster_map = map();
  if (cluster_map == nullptr) {  // not bootstrapped yet: list the configured nodes
    for (const ClusterNode& node : deps_.config.cluster_nodes) {
      http::NodeStatus node_status;
      node_status.id = NodeId(node.id);
      node_status.state = "unknown";
      node_status.raft_address = node.raft.text();
      node_status.http_address = node.http ? node.http->text() : "";
      status.nodes.push_back(node_status);
    }
  } else {
    for (const meta::Node& node : cluster_map->nodes) {
      http::NodeStatus node_status;
      node_status.id = node.id;
      node_status.state = std::string(meta::name_of(node.state));
      node_status.raft_address = node.addresses.raft;
      node_status.http_address = node.addresses.http;
      node_status.resp_address = node.addresses.resp;
      node_status.zone = node.location.zone;
      node_status.host = node.location.host;
      node_status.evicted = node.evicted;
      node_status.weight = node.weight;
      status.nodes.push_back(node_status);
    }
  }
  for (http::NodeStatus& node : status.nodes) {
    node.round_trip = deps_.node.peers().round_trip_times().measured_rtt(node.id);
    node.alive = node.id == deps_.node.id() || deps_.node.peers().is_alive(node.id);
    if (node.alive) {
      const NodeSample* const node_sample =
          metrics_view_ == nullptr ? nullptr : metrics_view_->latest_sample(node.id);
      if (node.id == status.node) {
        node.version = status.version;
      } else if (node_sample != nullptr) {
        node.version = node_sample->version;
      } else {
        node.version = "";
      }
      node.format_level = deps_.node.peers().level_of(node.id);
    }
    for (const http::GroupStatus& group : status.groups) {
      const auto contains_node = [&node](const std::vector<NodeId>& members) {
        return std::ranges::contains(members, node.id);
      };
      if (group.leader == node.id) {
        ++node.leader_count;
      }
      if (contains_node(group.voters) || contains_node(group.learners)) {
        ++node.replica_count;
      }
    }
  }
}

void NodeAdmin::list_groups(http::ClusterStatus& status) const {
  const meta::ClusterMap* cluster_map = map();
  for (uint32_t id = 0; id <= deps_.node.groups(); ++id) {
    http::GroupStatus group_status;
    group_status.id = GroupId(id);
    if (const meta::Group* entry =
            cluster_map == nullptr ? nullptr : cluster_map->group(group_status.id)) {
      group_status.slot_begin = entry->slot_begin;
      group_status.slot_end = entry->slot_end;
      group_status.leader = entry->reported.leader;
      group_status.term = entry->reported.term;
      group_status.voters = entry->reported.members.voters;
      group_status.learners = entry->reported.members.learners;
      group_status.pinned = entry->leader_rule.pinned;
      group_status.is_pin_lost = is_pin_lost(*entry);
      group_status.has_volatile_keys = !entry->leader_rule.use.volatile_leader.none();
    }
    if (const node::Group* group = deps_.node.group(group_status.id)) {
      fill_from_replica(*group, deps_.node.id(), group_status);
    }
    // An idle group sends no Raft heartbeats, so it does not notice that its leader or its majority
    // has failed. Use the heartbeats between nodes instead, and show no leader in those cases.
    const auto is_alive = [this](NodeId node) { return deps_.node.peers().is_alive(node); };
    const auto live_voter_count =
        static_cast<size_t>(std::ranges::count_if(group_status.voters, is_alive));
    if (!group_status.leader.none() &&
        (!is_alive(group_status.leader) || 2 * live_voter_count <= group_status.voters.size())) {
      group_status.leader = NodeId();
    }
    group_status.requests_per_second = deps_.node.peers()
                                           .load_of(group_status.id, group_status.leader)
                                           .transform(&meta::GroupLoad::requests);
    status.groups.push_back(std::move(group_status));
  }
}

// Sets how long each group has had its current leader, counted from when this function first saw
// that leader. The node calls status() once a second for its own log, so the result is accurate to
// a second even if no client asks.
void NodeAdmin::update_leader_uptimes(http::ClusterStatus& status) {
  const Instant now = deps_.clock.now();
  for (http::GroupStatus& group : status.groups) {
    if (group.leader.none()) {
      continue;
    }
    Leadership& leadership = leaderships_[group.id];
    if (leadership.leader != group.leader || leadership.term != group.term) {
      leadership = {group.leader, group.term, now};
    }
    group.leader_uptime = now - leadership.since;
  }
}

Duration NodeAdmin::leader_uptime(GroupId group) const {
  const auto found = leaderships_.find(group);
  if (found == leaderships_.end() || found->second.leader != leader_of(group)) {
    return Duration();
  }
  return deps_.clock.now() - found->second.since;
}

NodeId NodeAdmin::node_id() const { return deps_.node.id(); }

http::ClusterStatus NodeAdmin::status() {
  http::ClusterStatus status;
  status.node = deps_.node.id();
  status.version = kVersion;
  status.identity = cluster_id();
  status.cluster_id = deps_.node.identity().cluster_id;
  const meta::ClusterMap* cluster_map = map();
  status.has_cluster_map = cluster_map != nullptr;
  status.map_generation = cluster_map == nullptr ? 0 : cluster_map->generation;
  status.partitions = deps_.node.identity().partitions;
  status.replication_factor = cluster_map == nullptr ? deps_.node.options().replication_factor
                                                     : cluster_map->settings.replication;
  status.meta_leader = leader_of(meta::kMetaGroup);
  status.uptime = deps_.clock.now() - started_at_;
  status.ready = ready(status.not_ready_reason);
  status.damaged_regions_at_startup = deps_.node.counters().startup_corruptions;
  status.active_format_level = deps_.node.active_level();
  list_groups(status);
  update_leader_uptimes(status);
  list_nodes(status);
  fill_node_readiness(status);
  if (cluster_map != nullptr) {
    status.leader_zones = cluster_map->settings.leader_zones;
    status.redundancy = describe_redundancy(*cluster_map, status);
    add_warnings(*cluster_map, status);
  }
  add_overload_warnings(status);
  deps_.backups.add_warnings(status.warnings);
  return status;
}

void NodeAdmin::fetch_fresh_status(UniqueFunction<void(const http::ClusterStatus&)> done) {
  WhenAll<http::ClusterStatus> all(status());
  for (http::NodeStatus& node : all.total().nodes) {
    if (!node.alive || node.id == deps_.node.id()) {
      continue;
    }
    const NodeSample* const latest =
        metrics_view_ == nullptr ? nullptr : metrics_view_->latest_sample(node.id);
    SampleRequest request;
    if (latest != nullptr) {
      request = {latest->started_at, UINT64_MAX};  // the peer's events are not needed
    }
    deps_.node.dispatcher().query_node(
        node.id, encode(request), kConfirmTimeout + node.round_trip.value_or(Duration()),
        all.add([&node](http::ClusterStatus& total, const Status&, std::string_view bytes) {
          const Result<NodeSample> sample = decode_sample(bytes);
          node.not_ready_reason = sample.ok() ? sample->unready_reason : kNoResponse;
          node.ready = node.not_ready_reason.empty();
          if (sample.ok()) {
            node.version = sample->version;
            block_stop_if_unsaved(node, sample->warnings, total);
          }
        }));
  }
  all.then([this, badly_connected = find_badly_connected(deps_.node),
            down_groups = outages_.down_for(kLeaderlessReadyGrace),
            done = std::move(done)](http::ClusterStatus& confirmed) mutable {
    mark_must_run_nodes(confirmed, badly_connected, down_groups);
    if (const meta::ClusterMap* const cluster_map = map()) {
      confirmed.redundancy = describe_redundancy(*cluster_map, confirmed);
    }
    done(confirmed);
  });
}

// A live node that is too busy to confirm in time counts as ready.
void NodeAdmin::find_ready_machine(UniqueFunction<void(bool)> done) {
  fetch_fresh_status([this, done = std::move(done)](const http::ClusterStatus& status) mutable {
    const std::vector<NodeId> siblings = siblings_of(deps_.config, map());
    done(std::ranges::any_of(status.nodes, [&](const http::NodeStatus& node) {
      const bool is_busy = node.not_ready_reason == kNoResponse && node.alive &&
                           deps_.node.peers().is_alive(node.id);
      return (node.ready || is_busy) && !meta::contains(siblings, node.id);
    }));
  });
}

void NodeAdmin::find_saving_peer(UniqueFunction<void(bool)> done) {
  fetch_fresh_status([done = std::move(done)](const http::ClusterStatus& status) mutable {
    done(std::ranges::any_of(status.nodes, [&](const http::NodeStatus& node) {
      return node.id != status.node && node.not_ready_reason == kSavingBeforeStop;
    }));
  });
}

// Every node reports its own warnings: only a leader knows why its writes wait, and only the node
// to which a client is connected can name the client of a long command.
void NodeAdmin::add_overload_warnings(http::ClusterStatus& status) const {
  const auto add = [&status](const http::NodeStatus& node, const std::vector<std::string>& texts) {
    std::ranges::copy(texts, std::back_inserter(status.warnings));
    block_stop_if_unsaved(node, texts, status);
  };
  for (const http::NodeStatus& node : status.nodes) {
    const NodeSample* const node_sample =
        metrics_view_ == nullptr ? nullptr : metrics_view_->latest_sample(node.id);
    if (node.id == status.node) {
      add(node, overload_warnings(deps_.node, deps_.long_commands));
    } else if (node_sample != nullptr && node.alive) {
      add(node, node_sample->warnings);
    }
  }
}

void NodeAdmin::add_warnings(const meta::ClusterMap& map, http::ClusterStatus& status) const {
  for (const QuorumRisk& risk : find_quorum_risks(status)) {
    status.warnings.push_back(risk.describe());
  }
  for (const meta::Node& node : map.nodes) {
    if (!node.dead || node.state != meta::NodeState::kActive ||
        deps_.config.cluster_replace_after == Duration()) {
      continue;
    }
    if (const Status eviction_status = meta::check_can_evict(map, node.id); !eviction_status.ok()) {
      status.warnings.push_back(str_format("Node {} is dead, and will not be replaced: {}.",
                                           node.id, eviction_status.message()));
    }
  }
  for (const meta::Node& node : map.nodes) {
    const auto& report = deps_.node.peers().report_of(node.id);
    if (report.memory.low_memory_services != 0 && !node.dead) {
      status.warnings.push_back(str_format(
          "Node {} is at its memory limit, so writes that add data are refused.", node.id));
    } else if (report.memory.refuses_producers && !node.dead) {
      status.warnings.push_back(str_format(
          "Node {} is near its memory limit, so pushes onto lists are refused.", node.id));
    }
    if (report.is_short_of_disk) {
      const bool is_refused = std::ranges::any_of(all_services(), [this](const auto& service) {
        return deps_.node.memory_shortage_error(service.id).reason() == Reason::kDiskFull;
      });
      status.warnings.push_back(str_format("The disk of node {} is nearly full{}.", node.id,
                                           is_refused
                                               ? ", so writes that add data are refused"
                                               : ". The node exits if the disk fills completely"));
    }
  }
  for (const NodeId id : find_badly_connected(deps_.node)) {
    status.warnings.push_back(
        str_format("Node {} cannot reach all running nodes. Check the network between them.", id));
  }
  if (is_lease_too_short()) {
    status.warnings.push_back(
        str_format("The lease of {} ms is too short for the distance between the nodes, so reads "
                   "are slow and caches have no hits. Set consensus.preset to continent or global.",
                   deps_.config.lease.millis()));
  }
}

// Returns true if a leader's read lease would expire before it can be renewed. A lease counts from
// the moment a heartbeat is sent, so it must cover one round trip (with a margin of 20 %) plus the
// interval until the next heartbeat.
bool NodeAdmin::is_lease_too_short() const {
  const Config& config = deps_.config;
  const Duration round_trip = deps_.node.round_trip();
  return config.lease_reads && round_trip > Duration() &&
         config.lease < round_trip * 6 / 5 + config.heartbeat_interval;
}

bool NodeAdmin::all_processes_ready(std::string& reason) {
  if (!ready(reason)) {
    return false;
  }
  for (const NodeId sibling : siblings_of(deps_.config, map())) {
    const meta::Node* const node_info = map()->node(sibling);
    if (node_info == nullptr || node_info->state != meta::NodeState::kRemoved) {
      reason = unready_reason(sibling, Instant());
    }
    if (!reason.empty()) {
      reason = str_format("node {} of this host is not ready: {}", sibling, reason);
      return false;
    }
  }
  return true;
}

std::string NodeAdmin::unready_reason(NodeId peer, Instant since) const {
  const NodeSample* const node_sample =
      metrics_view_ == nullptr ? nullptr : metrics_view_->latest_sample(peer, since);
  if (!deps_.node.peers().is_alive(peer)) {
    return kNoResponse;
  }
  if (node_sample == nullptr) {
    return "it has not reported yet";
  }
  return node_sample->unready_reason;
}

void NodeAdmin::fill_node_readiness(http::ClusterStatus& status) {
  // A new connection between nodes may mean that a peer has restarted and lost data. So readiness
  // reports that arrived before the newest connection are ignored.
  if (const uint64_t links = deps_.net.counters().links_up; links != last_links_up_) {
    last_links_up_ = links;
    links_changed_at_ = deps_.clock.now();
  }
  for (http::NodeStatus& node : status.nodes) {
    if (node.id == status.node) {
      node.not_ready_reason = status.not_ready_reason;
    } else {
      node.not_ready_reason = unready_reason(node.id, links_changed_at_);
    }
    node.ready = node.not_ready_reason.empty();
  }
  mark_must_run_nodes(status, find_badly_connected(deps_.node),
                      outages_.down_for(kLeaderlessReadyGrace));
}

// Returns true if this node must become unready when `group` has no leader. That applies if the
// cluster map lists this node as a member of the group, or has no member list yet. It always
// applies to the meta group, which supplies the cluster map. A replica that is being moved to or
// from this node does not count: it may know no leader, but requests are forwarded and succeed.
bool NodeAdmin::is_member(const meta::ClusterMap& map, GroupId group) const {
  const meta::Group* entry = map.group(group);
  return entry == nullptr || group == meta::kMetaGroup || entry->reported.term.none() ||
         meta::is_member(entry->reported.members, deps_.node.id());
}

bool NodeAdmin::ready(std::string& not_ready_reason) {
  not_ready_reason.clear();
  if (!deps_.node.failure().ok()) {
    not_ready_reason = "the log failed: " + deps_.node.failure().message();
    return false;
  }
  if (stopping_) {
    not_ready_reason = describe_stop(deps_.node, is_draining_);
    return false;
  }
  if (const Duration age = deps_.node.flush_age(); age >= kHungDiskTimeout) {
    not_ready_reason =
        deps_.node.storage().is_flush_postponed()
            ? "the log has been waiting for a free file descriptor"
            : str_format("the disk of {} has not completed a write", deps_.config.data);
    not_ready_reason += str_format(" for {} s", age.millis() / 1'000);
    return false;
  }
  if (deps_.placement.is_removed()) {
    not_ready_reason = "this node was removed from the cluster";
    return false;
  }
  if (const std::vector<GroupId> replaced = deps_.node.replicas().recently_replaced();
      !replaced.empty()) {
    not_ready_reason = "acknowledged writes were lost in group ";
    const char* prefix = "";
    for (const GroupId group : replaced) {
      not_ready_reason += std::exchange(prefix, ", ") + std::to_string(group.value());
    }
    not_ready_reason +=
        ": this node had writes that the leader lacks. Either a data directory was replaced by an "
        "older copy, or a power cut lost unsynced data; this node replaces its state with the "
        "leader's";
    return false;
  }
  if (!deps_.node.replicas().halted().empty()) {
    const auto& [group, reason] = *deps_.node.replicas().halted().begin();
    not_ready_reason = str_format(
        "group {} is halted on this node: {}; see 'A group is halted' in "
        "docs/operations/failures.md",
        group, reason);
    return false;
  }
  const std::string timeout_reason =
      request_timeout_reason(deps_.node, outages_, deps_.clock.now());
  if (const Duration age = deps_.long_commands.age_max(); age >= kBlockedGroupTimeout) {
    not_ready_reason =
        str_format("a command has been blocking its group for {} s", age.millis() / 1'000);
    if (!timeout_reason.empty()) {
      not_ready_reason += ", and " + timeout_reason;
    }
    return false;
  }
  if (can_serve(not_ready_reason)) {
    not_ready_reason = timeout_reason;
    return not_ready_reason.empty();
  }
  // A duplicate node number is the likely cause of any problem that can_serve() found. So if
  // another process uses this node's number, report the duplicate as the reason.
  if (const std::string duplicate_address = deps_.net.duplicate_node_address();
      !duplicate_address.empty()) {
    not_ready_reason = str_format(
        "node {} is already running as another process at {}; stop one of the two, or give it "
        "another node number",
        deps_.config.node, duplicate_address);
  }
  return false;
}

bool NodeAdmin::can_serve(std::string& reason) {
  const meta::ClusterMap* cluster_map = map();
  if (cluster_map == nullptr) {  // without the map, requests that name an object fail
    const node::Group* const meta_group = deps_.node.group(meta::kMetaGroup);
    const bool is_joining =
        !deps_.config.cluster_join.empty() && deps_.clock.now() - started_at_ < kJoinGrace;
    if (meta_group != nullptr && meta_group->raft().is_suspect() && !is_joining) {
      reason =
          "the data directory of this node is new, but the cluster already exists: the node waits "
          "for a majority of the nodes that still have their data. Do not delete their directories";
      return false;
    }
    reason = deps_.node.bootstrapper().missing_members().empty()
                 ? "this node has not loaded the cluster map yet"
                 : "the cluster has not been created yet";
    const char* prefix = "; it still waits for node ";
    for (const NodeId missing_node : deps_.node.bootstrapper().missing_members()) {
      reason += std::exchange(prefix, ", ") + std::to_string(missing_node.value());
    }
    return false;
  }
  if (deps_.node.group_ids().empty()) {
    reason = "this node has no replica yet";
    return false;
  }
  // During an election or a leadership transfer a group briefly has no leader, and requests wait.
  // The node should stay ready meanwhile. So a missing leader counts only after a grace period, or
  // if the replica has never known a leader.
  const Instant now = deps_.clock.now();
  const Duration grace = kLeaderlessReadyGrace + deps_.node.round_trip() * 8;
  const std::set<GroupId> ignored = find_ignored_groups();
  for (const auto& [id, since] : deps_.node.replicas().leaderless()) {
    if (ignored.contains(id)) {
      catch_up_.start_checks({id}, now);  // takes effect when the group has a leader again
    } else if ((since == Instant() || now - since > grace) && is_member(*cluster_map, id)) {
      reason = str_format("group {} has no leader", id);
      if (deps_.node.group(id) != nullptr && deps_.node.group(id)->raft().is_suspect()) {
        reason +=
            ", and this node has lost its data of that group. Do not delete the directories of "
            "other nodes";
      }
      catch_up_started_ = false;
      return false;
    }
  }
  // With access control, a node that has no deadline yet would refuse the first client to log in.
  if (const node::RequestDispatcher& dispatcher = deps_.node.dispatcher();
      dispatcher.has_serving_deadline() ? dispatcher.refuses_clients()
                                        : deps_.config.access_control) {
    reason = node::RequestDispatcher::kRightsUnconfirmed;
    return false;
  }
  return is_caught_up(*cluster_map, ignored, reason);
}

// Returns the groups that have no leader anywhere, and therefore do not affect readiness. A local
// replica that has lost its data, or is still starting, does affect it: the group may need that
// replica to elect a leader, so a rolling restart must wait for it.
std::set<GroupId> NodeAdmin::find_ignored_groups() const {
  std::set<GroupId> groups = outages_.down_for(Duration());
  const std::set<GroupId> long_outages = outages_.down_for(kFirstElectionGrace);
  // The outage has ended, so the replica must now prove that it is not behind.
  std::erase_if(groups, [this](GroupId id) {
    const node::Group* const group = deps_.node.group(id);
    return group != nullptr && !group->raft().leader().none() && !group->is_leader() &&
           deps_.node.peers().is_alive(group->raft().leader());
  });
  for (const auto& [id, since] : deps_.node.replicas().leaderless()) {
    const node::Group* const group = deps_.node.group(id);
    const bool is_starting =
        since == Instant() && (!long_outages.contains(id) || group == nullptr ||
                               group->applied() < group->raft().commit());
    if (is_starting || (group != nullptr && group->raft().is_suspect())) {
      groups.erase(id);
    }
  }
  return groups;
}

// Returns true if the local replicas have all their data. Until then the node must not be ready: in
// a rolling restart the operator would stop the next node, and groups with replicas on both nodes
// would lose their majority. A node that has lost data does not even vote until a leader has sent
// the data again.
bool NodeAdmin::is_caught_up(const meta::ClusterMap& map, const std::set<GroupId>& ignored,
                             std::string& reason) {
  const Instant now = deps_.clock.now();
  if (!std::exchange(catch_up_started_, true)) {
    catch_up_.start_checks(deps_.node.group_ids(), now);
  }
  size_t missing_replicas = 0;
  // Count the replicas that are missing here or have lost data. This check stops for good once the
  // count is zero. From then on, a replica is missing only while rebalancing moves it here. That is
  // safe, because its group keeps all its voters on other nodes during the move.
  for (uint32_t number = 0; !has_all_replicas_ && number < map.groups.size(); ++number) {
    const node::Group* const group = deps_.node.group(GroupId(number));
    const bool is_member_in_map =
        meta::is_member(map.groups[number].reported.members, deps_.node.id());
    if (group == nullptr ? is_member_in_map : group->raft().is_suspect()) {
      ++missing_replicas;
    }
  }
  has_all_replicas_ = missing_replicas == 0;
  missing_replicas = std::max(missing_replicas, catch_up_.count_lagging(now, ignored));
  if (missing_replicas == 0) {
    return true;
  }
  if (const uint64_t entries = entries_to_apply(deps_.node); has_all_replicas_ && entries != 0) {
    reason = str_format("this node is still replaying its log (entries left: {})", entries);
  } else {
    reason = str_format(
        "this node is still receiving the data of {} of its {} groups ({} MiB received since "
        "startup); do not stop another node",
        missing_replicas, std::max(missing_replicas, deps_.node.group_ids().size()),
        deps_.net.counters().bytes_received >> 20);
  }
  return false;
}

// ---- administrative commands --------------------------------------------------------------------

void NodeAdmin::propose(const meta::Command& command, Done done) {
  deps_.placement.propose(command, [done = std::move(done)](meta::Answer answer) mutable {
    done(planned_moves_of(answer));
  });
}

void NodeAdmin::add_node(const http::AddNodeRequest& request, Done done) {
  meta::AddNode add;
  add.node.id = request.id;
  add.node.addresses = {request.raft_address, request.http_address, request.resp_address};
  add.node.weight = request.weight;
  propose(add, std::move(done));
}

void NodeAdmin::remove_node(NodeId node, bool force, Done done) {
  if (force) {
    propose(meta::RemoveNode{node, true}, std::move(done));
  } else {
    propose(meta::DrainNode{node, true}, std::move(done));
  }
}

void NodeAdmin::replace_node(NodeId source, NodeId target, Done done) {
  propose(meta::ReplaceNode{source, target}, std::move(done));
}

void NodeAdmin::transfer_leadership(GroupId group, NodeId target, Done done) {
  node::Group* local_group = deps_.node.group(group);
  if (group.value() > deps_.node.groups()) {
    done(Status(Code::kNotFound, str_format("there is no group {}", group)));
    return;
  }
  if (local_group == nullptr || !local_group->is_leader()) {
    const NodeId leader = leader_of(group);
    if (leader.none()) {
      done(Status(Code::kUnavailable, "the group has no leader now"));
      return;
    }
    deps_.node.dispatcher().query_node(
        leader, encode_transfer(group, target), kTransferTimeout,
        [target, done = std::move(done)](const Status& request_status,
                                         std::string_view answer) mutable {
          const Status status =
              request_status.ok() ? decode_transfer_response(answer) : request_status;
          if (status.ok()) {
            done(http::PlannedMoveCounts{.node = target});
          } else {
            done(status);
          }
        });
    return;
  }
  const Status status = local_group->transfer_leadership(target);
  if (status.ok()) {
    done(http::PlannedMoveCounts{.node = target});
  } else {
    done(status);
  }
}

void NodeAdmin::pin_leader(GroupId group, NodeId node, Done done) {
  // The meta group accepts a repeated pin without a check.
  if (const meta::Group* const entry = map() == nullptr ? nullptr : map()->group(group);
      entry != nullptr && entry->leader_rule.pinned == node && is_pin_lost(*entry)) {
    return done(
        Status(Code::kPreconditionFailed,
               str_format("the pin does not hold, because node {} is no longer a voter of group {}",
                          node, group)));
  }
  propose(meta::PinLeader{group, node}, std::move(done));
}

void NodeAdmin::rebalance(Done done) { propose(meta::Rebalance(), std::move(done)); }

// A node that has just stopped still counts as alive, but it may be about to be downgraded.
void NodeAdmin::finalize_upgrade(Done done) {
  fetch_fresh_status([this, done = std::move(done)](const http::ClusterStatus& status) mutable {
    for (const http::NodeStatus& node : status.nodes) {
      if (node.alive && node.state != "removed" && node.not_ready_reason == kNoResponse) {
        return done(
            Status(Code::kPreconditionFailed, str_format("node {} does not respond", node.id)));
      }
    }
    deps_.placement.finalize_upgrade(
        [done = std::move(done)](meta::Answer answer) mutable { done(planned_moves_of(answer)); });
  });
}

void NodeAdmin::set_replication(uint32_t replicas, Done done) {
  deps_.placement.set_replication(replicas, [done = std::move(done)](meta::Answer answer) mutable {
    done(planned_moves_of(answer));
  });
}

void NodeAdmin::set_leader_zones(std::vector<std::string> zones, Done done) {
  propose(meta::SetLeaderZones{std::move(zones)}, std::move(done));
}

// ---- metrics ------------------------------------------------------------------------------------

namespace {

// This node becomes unready if one of its replicas lags and does not catch up within this time.
constexpr Duration kReplicaLagGrace = Duration::seconds(5);

void collect_write_stalls(const node::WriteStalls& stalls, Metrics& metrics) {
  for (const node::WriteStallName& name : node::kWriteStallNames) {
    set_counter(metrics, "quorate_node_write_stall_seconds_total",
                "Time for which leaders held back writes, summed over their groups.",
                stalls.total(name.reason), {{"reason", std::string(name.label)}});
  }
}

void collect_process(Metrics& metrics) {
  const os::ProcessUsage usage = os::process_usage();
  metrics.gauge("quorate_process_resident_bytes", "Memory in use.")
      .set(static_cast<int64_t>(usage.resident_bytes));
  metrics.gauge("quorate_process_open_fds", "Open file descriptors.")
      .set(static_cast<int64_t>(os::open_descriptors()));
  set_counter(metrics, "quorate_process_cpu_seconds_total", "CPU time used.",
              usage.user_time + usage.system_time);
}

void collect_net(const os::Net::Counters& net, Metrics& metrics) {
  set_counter(metrics, "quorate_net_sent_bytes_total", "Bytes sent to other nodes.",
              net.bytes_sent);
  set_counter(metrics, "quorate_net_received_bytes_total", "Bytes received from other nodes.",
              net.bytes_received);
  set_counter(metrics, "quorate_net_links_down_total", "Connections to other nodes that were lost.",
              net.links_down);
  set_counter(metrics, "quorate_net_dropped_total",
              "Messages to other nodes dropped for lack of a link or buffer space.",
              net.dropped_no_link + net.dropped_queue_full + net.dropped_bad_size);
  set_counter(metrics, "quorate_net_corrupt_frames_total",
              "Links closed because of corrupted or oversized frames.",
              net.corrupt + net.oversized);
  set_counter(metrics, "quorate_net_refused_total",
              "Links refused because of a wrong cluster id or certificate.",
              net.refused_hello + net.refused_tls);
  set_counter(metrics, "quorate_net_duplicate_ids_refused_total",
              "Connections between nodes refused because two processes use the same node number.",
              net.refused_duplicate_ids);
}

}  // namespace

void NodeAdmin::collect_metrics() {
  Metrics& metrics = deps_.metrics;
  const node::Counters& node = deps_.node.counters();
  if (certificate_expiry_.ok()) {
    metrics
        .gauge("quorate_tls_certificate_expiry_timestamp_seconds",
               "Unix time at which the certificate in use expires.")
        .set(certificate_expiry_->millis() / 1'000);
  }
  set_counter(metrics, "quorate_node_loop_iterations_total", "Iterations of the node's event loop.",
              node.turns);
  set_counter(metrics, "quorate_node_proposals_total", "Commands proposed here.", node.proposals);
  set_counter(metrics, "quorate_node_commands_applied_total", "Commands applied.",
              node.commands_applied);
  set_counter(metrics, "quorate_node_entries_applied_total", "Log entries applied.",
              node.entries_applied);
  set_counter(metrics, "quorate_node_reads_local_total", "Reads served without asking a quorum.",
              node.reads_local);
  set_counter(metrics, "quorate_node_reads_quorum_total",
              "Reads that needed a round trip to a quorum.", node.quorum_reads);
  set_counter(metrics, "quorate_node_forwarded_total", "Requests forwarded to another node.",
              node.forwarded);
  set_counter(metrics, "quorate_node_leader_changes_total",
              "Leader changes seen by local replicas.", node.leader_changes);
  set_counter(metrics, "quorate_node_slow_disk_transfers_total",
              "Leadership transfers to a node whose disk is much faster.",
              node.slow_disk_transfers);
  set_counter(metrics, "quorate_node_volatile_partitions_emptied_total",
              "Partitions of volatile keyspaces that started empty, because this node became their "
              "leader.",
              node.volatile_partitions_emptied);
  set_counter(metrics, "quorate_node_flow_control_pauses_total",
              "Pauses of writes because a follower was behind with applying the log.",
              node.flow_control_pauses);
  set_counter(metrics, "quorate_node_snapshots_taken_total", "Snapshots taken.",
              node.snapshots_taken);
  set_counter(metrics, "quorate_node_throttled_seconds_total",
              "Time for which leaders delayed writes so that writing snapshots could keep up.",
              Duration::micros(static_cast<int64_t>(node.throttled_micros)));
  set_counter(metrics, "quorate_node_snapshots_installed_total",
              "Snapshots received and installed.", node.snapshots_installed);
  collect_write_stalls(deps_.node.write_stalls(), metrics);
  collect_corruption_metrics();
  collect_cluster_metrics();
  collect_thread_metrics();
  const wal::Stats wal = deps_.node.storage().wal().stats();
  set_counter(metrics, "quorate_wal_flushes_total", "Flushes of the write-ahead log.", wal.flushes);
  set_counter(metrics, "quorate_wal_syncs_total", "Syncs of the log.", wal.syncs);
  set_counter(metrics, "quorate_wal_written_bytes_total", "Bytes written to the log.", wal.bytes);
  metrics.histogram("quorate_disk_sync_seconds", "How long the disk took to make writes durable.",
                    MetricUnit::kNanos) = deps_.disk.counters().sync_latency;
  metrics.gauge("quorate_wal_segments", "Segment files of the write-ahead log in use.")
      .set(static_cast<int64_t>(wal.segments));
  collect_net(deps_.net.counters(), metrics);
  deps_.services.collect_metrics(metrics);
  collect_cache_metrics(deps_.node, metrics);
  set_gauge(metrics, "quorate_node_clock_offset_seconds",
            "How far the system clock is ahead of the cluster's common time.",
            deps_.node.clock().system_clock_lead());
  metrics
      .gauge("quorate_node_clock_skewed",
             "1 while expiry times such as EXAT are refused, because system clocks have jumped.")
      .set(deps_.node.is_clock_skewed() ? 1 : 0);
  collect_process(metrics);
  metrics.gauge("quorate_process_uptime_seconds", "Seconds since the process started.")
      .set((deps_.clock.now() - started_at_).millis() / 1'000);
}

// Collects the metrics for damage caused by disk or memory errors, and for failed background tasks.
void NodeAdmin::collect_corruption_metrics() {
  Metrics& metrics = deps_.metrics;
  const node::Counters& node = deps_.node.counters();
  set_counter(metrics, "quorate_node_corrupt_entries_total", "Damaged log entries that were found.",
              node.holes_found);
  set_counter(metrics, "quorate_node_replicas_diverged_total",
              "Replicas replaced because their leader lacked writes that were acknowledged.",
              node.replicas_diverged);
  set_counter(
      metrics, "quorate_node_checksum_mismatches_total",
      "Replicas whose state checksum has diverged from the leader's after matching it earlier.",
      node.checksum_mismatches);
  for (const auto& [task_name, task_failures] : deps_.node.background_failures().by_task) {
    Counter& counter = metrics.counter("quorate_node_retries_total",
                                       "Failures of background work that will be retried.",
                                       {{"work", std::string(task_name)}});
    counter.add(task_failures.count - counter.value());
  }
  metrics.gauge("quorate_node_startup_corruptions", "Damaged regions on disk found at startup.")
      .set(static_cast<int64_t>(node.startup_corruptions));
}

void NodeAdmin::collect_cluster_metrics() {
  Metrics& metrics = deps_.metrics;
  set_counter(metrics, "quorate_node_busy_seconds_total",
              "Busy time of the event loop, excluding waits for clients and the disk.",
              deps_.loop.counters().busy_time);
  set_gauge(metrics, "quorate_node_format_level", "The newest data format this node supports.",
            state::kFormatLevel);
  set_gauge(metrics, "quorate_cluster_format_level",
            "The active format level. It is lower than quorate_node_format_level until the upgrade "
            "is finalized.",
            deps_.node.active_level());
  const meta::State* const meta_state = deps_.placement.state();
  set_gauge(metrics, "quorate_cluster_users_and_tokens",
            str_format("Users and access tokens, of which a cluster can have {}.",
                       limits::kPrincipalsMax),
            meta_state == nullptr ? 0 : meta_state->principal_count());
  set_gauge(metrics, "quorate_node_round_trip_seconds",
            "Round-trip time to the farthest node; 0 within a data center.",
            deps_.node.round_trip());
  set_gauge(metrics, "quorate_node_lease_too_short",
            "1 if the read lease is too short for the round trip to the farthest node.",
            is_lease_too_short() ? 1 : 0);
  set_counter(metrics, "quorate_net_saved_bytes_total", "Bytes that compression has saved.",
              deps_.compressing_net.saved_bytes());
}

void NodeAdmin::collect_thread_metrics() {
  const auto report = [this](const std::string& thread, Duration time) {
    set_counter(deps_.metrics, "quorate_process_thread_cpu_seconds_total",
                "CPU time of the event loop's thread and of each I/O thread.", time,
                {{"thread", thread}});
  };
  report("loop", login::thread_cpu_time());
  const std::vector<Duration> times = deps_.io_threads.cpu_times();
  for (size_t number = 0; number < times.size(); ++number) {
    report(str_format("io-{}", number), times[number]);
  }
}

void NodeAdmin::update_outages() {
  if (map() != nullptr && !find_badly_connected(deps_.node).contains(deps_.node.id())) {
    outages_.poll(*map());
  }
}

void NodeAdmin::update_lag() {
  // Group leaders report which replicas of this node lag, but the reports are about a second old.
  // So CatchUpTracker verifies that those replicas still lag before the node becomes unready.
  if (metrics_view_ != nullptr) {
    const std::set<GroupId> lagging_groups = metrics_view_->lagging_groups(deps_.node.id());
    catch_up_.start_checks({lagging_groups.begin(), lagging_groups.end()},
                           deps_.clock.now() + kReplicaLagGrace);
  }
  lag_.begin_poll(deps_.clock.now());
  for (const GroupId id : deps_.node.group_ids()) {
    const node::Group& group = *deps_.node.group(id);
    if (!group.is_leader()) {
      continue;
    }
    for (const raft::PeerView& peer : group.raft().peers()) {
      lag_.observe(id, peer.node, peer.match, group.raft().last_index());
    }
  }
}

const Metrics& NodeAdmin::metrics() {
  collect_metrics();
  int64_t leader_count = 0;
  int64_t leaderless = 0;
  uint64_t lag = 0;
  for (const GroupId id : deps_.node.group_ids()) {
    const node::Group& group = *deps_.node.group(id);
    if (group.is_leader()) {
      ++leader_count;
    }
    if (group.raft().leader().none()) {
      ++leaderless;
    }
    for (const raft::PeerView& peer : group.raft().peers()) {
      const Index last = group.raft().last_index();
      lag = std::max(lag, last > peer.match ? last - peer.match : 0);
    }
  }
  leaderless += std::ranges::count_if(outages_.down_for(Duration()),
                                      [this](GroupId id) { return !deps_.node.group(id); });
  Metrics& metrics = deps_.metrics;
  metrics.gauge("quorate_node_groups", "Replicas on this node.")
      .set(static_cast<int64_t>(deps_.node.group_ids().size()));
  metrics.gauge("quorate_node_groups_led", "Groups that this node leads.").set(leader_count);
  metrics
      .gauge("quorate_node_groups_leaderless",
             "Local replicas without a known leader, plus other groups that no node leads.")
      .set(leaderless);
  metrics
      .gauge("quorate_node_groups_halted",
             "Local replicas that are halted because their log crashes the node or was written by "
             "a newer release.")
      .set(static_cast<int64_t>(deps_.node.replicas().halted().size()));
  metrics
      .gauge("quorate_node_lag_entries_max", "Largest follower lag in groups led here, in entries.")
      .set(static_cast<int64_t>(lag));
  set_gauge(metrics, "quorate_node_lag_max_seconds", "Largest follower lag in groups led here.",
            lag_.max_lag());
  std::string reason;
  metrics.gauge("quorate_node_ready", "1 if the node is ready (/readyz).")
      .set(ready(reason) ? 1 : 0);
  exported_metrics_ = Metrics();
  exported_metrics_.merge(metrics);
  deps_.services.collect_object_metrics(exported_metrics_);
  deps_.long_commands.collect_metrics(exported_metrics_);
  deps_.backups.collect_metrics(exported_metrics_);
  for (const QuorumRisk& risk : find_quorum_risks(status())) {
    exported_metrics_
        .gauge("quorate_groups_at_risk", "Groups that would stop if this zone or host failed.",
               {{"zone", risk.zone}, {"host", risk.host}})
        .set(static_cast<int64_t>(risk.groups.size()));
  }
  return exported_metrics_;
}

// Writes the metrics of all server processes of this machine. A process that does not respond is
// left out, as if Prometheus had failed to scrape it.
void NodeAdmin::write_all_metrics(UniqueFunction<void(std::string)> done) {
  std::vector<NodeId> siblings = siblings_of(deps_.config, map());
  std::erase_if(siblings, [this](NodeId node) { return !deps_.node.peers().is_alive(node); });
  if (deps_.config.processes == 1) {
    return Admin::write_all_metrics(std::move(done));
  }
  struct FanOut {
    std::vector<NodeMetricsText> texts;
    UniqueFunction<void(std::string)> done;
  };
  const auto fan_out = std::make_shared<FanOut>(FanOut{{{deps_.node.id(), ""}}, std::move(done)});
  metrics().write(fan_out->texts.front().text);
  if (siblings.empty()) {
    return fan_out->done(merge_metrics(fan_out->texts));
  }
  for (const NodeId node : siblings) {
    deps_.node.dispatcher().query_node(
        node, std::string(1, static_cast<char>(kMetricsRequestTag)), Duration::seconds(2),
        [fan_out, node, count = siblings.size()](const Status&, std::string_view text) {
          fan_out->texts.push_back({node, std::string(text)});
          if (fan_out->texts.size() > count) {
            fan_out->done(merge_metrics(fan_out->texts));
          }
        });
  }
}

}  // namespace quorate::server
