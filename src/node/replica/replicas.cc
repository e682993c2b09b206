// SPDX-License-Identifier: Apache-2.0
#include "node/replica/replicas.h"

#include <algorithm>
#include <map>

#include "base/assert.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/prng.h"
#include "meta/placement.h"
#include "node/replica/turn_scheduler.h"
#include "node/runtime/peers.h"
#include "node/storage/storage.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// kLinkInflightBytesMax limits the unacknowledged bytes sent to one peer. The limit is divided
// among all groups, but each group gets at least kGroupInflightBytesMin. A gigabit link sends
// kLinkInflightBytesMax in 0.1 s, so large values cannot delay heartbeats long enough to depose a
// leader.
constexpr size_t kLinkInflightBytesMax = 12 * 1024 * 1024;
constexpr size_t kGroupInflightBytesMin = 256 * 1024;

// The head start of a new group's intended leader, in points of election priority. It makes the
// other replicas wait longer before they campaign. The intended leader then has time for a second
// attempt, which it may need if not all nodes are up yet.
constexpr int kLeaderPriorityBoost = 4;

constexpr Duration kDigestInterval = Duration::seconds(1);

// A node gives up its leaderships if its flushes stay kSlowDiskFactor times slower than a peer's
// for the duration kSlowDiskTransferDelay. The wait lets the peers report their own latency, so
// that no leader moves if all disks become slow together.
constexpr int64_t kSlowDiskFactor = 4;
constexpr Duration kSlowDiskTransferDelay = Duration::seconds(1);
// The same wait for a node that reaches fewer nodes than a peer does. In a large cluster, it takes
// some seconds until all nodes have noticed a crash and reported it.
constexpr Duration kBrokenLinkTransferDelay = Duration::seconds(5);

// After this node's replica has halted, the other replicas get this many election timeouts to elect
// a leader. If they elect none, the whole group is reported as halted.
constexpr int kFailoverElectionTimeouts = 4;

// A replica that has diverged from its leader is replaced by an empty replica. The node's status
// reports this for at least this long, so that a polling client notices the data loss.
constexpr Duration kReplacementReportTime = Duration::seconds(10);

Status lost_snapshot_error(GroupId group) {
  return Status(
      Code::kCorrupted,
      str_format("no snapshot of group {} can be read, and no other node has its state; the files "
                 "were left as they are: restore a copy of the data directory, or restore a backup",
                 group));
}

}  // namespace

void Replicas::create(std::span<const GroupId> group_ids) {
  std::vector<GroupId> missing;
  for (const GroupId id : group_ids) {
    reserve_slots(id.value());
    if (slots_[id.value()].group == nullptr) {
      missing.push_back(id);
    }
  }
  // This node may once have had a replica of the same group, and has forgotten its votes and its
  // log. So each new replica is first marked on disk as "suspect", which bars it from voting until
  // a leader has brought it up to date. If the mark cannot be stored, or the cluster is still
  // bootstrapping, nothing is created and the caller retries.
  if (deps_.bootstrapper.is_pending() || !deps_.storage.set_suspects(missing, true).ok()) {
    return;
  }
  for (const GroupId id : missing) {
    raft::RestoredState empty;
    empty.tail_suspect = true;
    deps_.scheduler.mark_dirty(add(id, {std::move(empty), new_machine(id), Stamp()}));
  }
}

void Replicas::destroy(GroupId id) {
  ReplicaSlot& slot = slots_[id.value()];
  if (slot.group == nullptr) {
    return;
  }
  Group* const removed_group = slot.group.get();
  // Take the waiting reads out of the replica. on_destroyed() below forwards them to other nodes,
  // which must happen after the replica is gone.
  std::vector<WaitingRead> reads = removed_group->read_path().take_all_to_forward();
  removed_group->fail_pending_requests();
  removed_group->cache_gate().close(context_.now);
  deps_.scheduler.remove_group(*removed_group);
  ASSERT(!removed_group->is_receiving_ticks(),
         "Ticks must not keep a pointer to a destroyed group");
  slot.group.reset();
  leaderless_.erase(id);
  halted_.erase(id);
  replaying_.erase(id);
  deps_.delegate.on_destroyed(id, std::move(reads));
  deps_.storage.wal().remove_group(id);
  deps_.storage.retention().forget(id);
  deps_.storage.snapshots().remove_group(id);
  // The identity file may mark this replica as suspect (barred from voting). That mark must stay
  // until the removal is durable, because a crash before then would bring the replica back. So
  // clear_recovered_suspects() clears the mark only after this flush. Clearing it late does no
  // harm.
  deps_.storage.wal().flush(lifetime_.guard([this, id, serial = slot.serial](const Status& status) {
    if (status.ok()) {
      removed_replicas_.emplace_back(id, serial);
    }
  }));
  deps_.scheduler.schedule();
}

Group& Replicas::add(GroupId id, InitialReplicaState state) {
  ReplicaSlot& slot = slots_[id.value()];
  ASSERT(slot.group == nullptr, "this node already has a replica of the group");
  slot.serial = ++last_serial_;
  slot.group = deps_.delegate.make_group(id, slot.serial, raft_options(id), std::move(state));
  for (const NodeId peer : deps_.peers.all()) {
    if (!deps_.peers.is_connected(peer)) {
      slot.group->on_link(peer, false, context_.now);
    }
  }
  update_timeouts(*slot.group);
  leaderless_[id] = Instant();
  replaying_[id] = slot.group->raft().last_index();
  deps_.ticker.activate(*slot.group);
  return *slot.group;
}

raft::Options Replicas::raft_options(GroupId id) const {
  raft::Options result = context_.options.raft;
  result.id = context_.options.id;
  result.cached_bytes_max = std::min(
      result.cached_bytes_max, limits::kEntryCacheBytesMax / (deps_.storage.identity().groups + 1));
  // Limit each group's data in flight: all groups share one link, and heartbeats queue behind it.
  result.inflight_bytes_max =
      std::min(result.inflight_bytes_max,
               std::max(kLinkInflightBytesMax / (deps_.storage.identity().groups + 1),
                        kGroupInflightBytesMin));
  result.seed =
      mix64(context_.options.seed ^ (uint64_t{id.value()} << 32) ^ context_.options.id.value());
  // A new or rebuilt replica has no skip file, so it would apply the command.
  for (const SkippedCommand& skip : context_.skipped_commands) {
    if (skip.command.group == id) {
      result.withheld_entries.push_back(skip.command.index);
    }
  }
  return result;
}

// ---- founding -----------------------------------------------------------------------------------

bool Replicas::has_replicas() const {
  return std::ranges::any_of(slots_, [](const ReplicaSlot& slot) { return slot.group != nullptr; });
}

void Replicas::destroy_all() {
  for (const GroupId id : ids()) {
    destroy(id);
  }
}

bool Replicas::create_meta_replica() {
  create(GroupId(0));
  deps_.scheduler.schedule();
  return find(GroupId(0)) != nullptr;
}

// Creates the groups of a new cluster. Each founding replica writes the same first entry, the
// configuration of index 1 in term 1, as if a leader of term 1 had sent and committed it. So the
// replicas agree without exchanging any message.
void Replicas::create_initial_replicas(bool is_late) {
  // The meta group's Bootstrap command computes the same placement from the same input, so the
  // replicas start out where the cluster map wants them.
  meta::PlacementInput input;
  input.seed = deps_.storage.identity().cluster_id;
  input.replication = context_.options.replication_factor;
  for (const PeerAddresses& peer : context_.options.initial_members) {
    input.nodes.push_back({peer.id});
  }
  std::sort(input.nodes.begin(), input.nodes.end(),
            [](const auto& a, const auto& b) { return a.node < b.node; });
  const std::vector<NodeId> meta_voters =
      meta::choose_meta_voters(input, meta::Settings().meta_voters_max, {});
  create_initial_group(GroupId(0), meta_voters, meta_voters.front());
  const meta::Placement placement =
      meta::place_replicas(input, meta::Placement(deps_.storage.identity().groups));
  const std::vector<NodeId> leaders = meta::spread_leaders(input, placement, {});
  for (uint32_t g = 1; g <= deps_.storage.identity().groups; ++g) {
    create_initial_group(GroupId(g), placement[g - 1], leaders[g - 1]);
  }
  if (is_late) {
    for (const GroupId id : ids()) {
      deps_.delegate.on_bootstrapped_late(id);
    }
  }
}

// The intended leader campaigns before the others, so that leaders are balanced from the start.
void Replicas::create_initial_group(GroupId id, const std::vector<NodeId>& voters, NodeId leader) {
  const bool is_local = std::ranges::contains(voters, context_.options.id);
  if (!is_local || slots_[id.value()].group != nullptr) {
    return;
  }
  raft::ConfigChange change;
  for (const NodeId voter : voters) {
    change.changes.push_back({raft::ChangeKind::kAddVoter, voter});
  }
  const raft::Entry first{Index(1), Term(1), raft::EntryKind::kConfig, Stamp(),
                          Buffer::adopt(raft::encode(change))};
  const wal::StoredHardState state{Term(1), NodeId(), Index(1)};
  const wal::Record record{first.index, first.term, static_cast<uint8_t>(first.kind),
                           first.timestamp, first.payload};
  deps_.storage.wal().append(id, &state, {&record, 1});
  raft::RestoredState restored;
  restored.hard_state = {Term(1), NodeId(), Index(1)};
  restored.last = Index(1);
  restored.terms = {{Index(1), Term(1)}};
  restored.configs = {first};
  restored.is_newly_created = true;
  if (leader != context_.options.id) {
    restored.highest_priority = context_.options.raft.priority + kLeaderPriorityBoost;
  }
  Group& group = add(id, {std::move(restored), new_machine(id), Stamp()});
  deps_.scheduler.mark_dirty(group);
}

// ---- suspects and replacements ------------------------------------------------------------------

// The identity file lists the "suspect" replicas, which may have lost data and must not vote. This
// function takes a replica off the list once a leader has brought it up to date, or once its
// removal is durable.
void Replicas::clear_recovered_suspects() {
  std::vector<GroupId> cleared;
  for (const auto& [id, serial] : removed_replicas_) {
    // If a new replica of the group was created meanwhile, keep the group marked as suspect (barred
    // from voting), because the new replica has yet to catch up.
    if (find(id) == nullptr && slots_[id.value()].serial == serial) {
      cleared.push_back(id);
    }
  }
  std::vector<std::pair<GroupId, uint64_t>> recovered;
  for (const GroupId id : deps_.storage.identity().suspect_groups) {
    const Group* const group = find(id);
    if (group != nullptr && !group->raft().is_suspect() && !group->raft().has_holes()) {
      recovered.emplace_back(id, slots_[id.value()].serial);
      cleared.push_back(id);
    }
  }
  if (!deps_.storage.set_suspects(cleared, false).ok()) {
    return;  // retried in the next heartbeat interval
  }
  removed_replicas_.clear();
  if (recovered.empty()) {
    return;
  }
  for (const auto& [id, serial] : recovered) {
    deps_.storage.wal().clear_tail_suspect(id);
  }
  // Wait for this flush before the replicas tell their leaders that they can vote again. Until the
  // flush is complete, a restart would still find them marked as suspect (barred from voting).
  deps_.storage.wal().flush(
      [this, recovered = std::move(recovered), alive = lifetime_.observe()](const Status& status) {
        for (const auto& [id, serial] : recovered) {
          if (alive && status.ok() && find(id) != nullptr && slots_[id.value()].serial == serial) {
            find(id)->log().raft().on_suspect_cleared();
          }
        }
      });
}

// Called if this replica has committed entries that the leader lacks. That happens when a data
// directory, on this or another node, was restored from an old copy and the group continued without
// those entries. This replica can then neither follow nor lead. It is replaced by an empty replica,
// which may not vote until it has received the leader's state.
void Replicas::on_diverged(Group& group) {
  if (!std::ranges::contains(diverged_, group.id())) {
    diverged_.push_back(group.id());
    deps_.scheduler.schedule();
  }
}

void Replicas::replace_diverged() {
  if (diverged_.empty()) {
    return;  // the common case
  }
  for (const GroupId id : std::exchange(diverged_, {})) {
    if (find(id) == nullptr) {
      continue;
    }
    ++context_.counters.replicas_diverged;
    replaced_at_[id] = context_.now;
    const std::optional<raft::Message> log_reset_message = find(id)->raft().log_reset_message();
    destroy(id);
    create(id);
    if (log_reset_message.has_value()) {
      deps_.outboxes.send(id, *log_reset_message);
    }
  }
}

void Replicas::confirm_skip(const CommandId& command) {
  std::ranges::replace(context_.skipped_commands, SkippedCommand{command, false},
                       SkippedCommand{command, true});
}

void Replicas::retry_halted() {
  std::erase_if(halted_, [this](const auto& halted) {
    return find(halted.first)->retry_after_crashes(context_.now);
  });
}

Status Replicas::check_not_halted(GroupId id) const {
  const auto leaderless = leaderless_.find(id);
  if (leaderless == leaderless_.end()) {
    return Status::success();
  }
  const Instant since = std::max(leaderless->second, find(id)->crash_guard().halted_at());
  if (since == Instant::never() ||
      context_.now - since <
          context_.options.raft.election_timeout_max * kFailoverElectionTimeouts) {
    return Status::success();
  }
  return Status(Code::kInternal,
                str_format("group {} is halted, because the nodes cannot apply one of its "
                           "commands; an operator must act: see 'quorate cluster status'",
                           id));
}

std::vector<GroupId> Replicas::recently_replaced() const {
  std::vector<GroupId> recent;
  for (const auto& [id, when] : replaced_at_) {
    const Group* const group = find(id);
    if (group == nullptr || group->raft().is_suspect() ||
        context_.now - when < kReplacementReportTime) {
      recent.push_back(id);
    }
  }
  return recent;
}

void Replicas::on_state_digest(NodeId from, GroupId id, std::string_view bytes) {
  StateDigest digest;
  if (!decode(bytes, digest)) {
    ++context_.counters.messages_bad;
  } else if (Group* const group = find(id); group != nullptr) {
    group->on_state_digest(digest, from);
  }
}

// Each leader sends its state digest to one follower, which compares it with its own
// (DivergenceCheck). The digest goes through the ordered outbox, so that it arrives after the
// entries that it covers. A follower whose state differs may discard its replica, and then cannot
// vote until it has caught up. So only one follower is checked at a time, and none if the group
// would lose its majority without it.
void Replicas::send_state_digests() {
  if (context_.now < next_digest_at_) {
    return;
  }
  next_digest_at_ = context_.now + kDigestInterval;
  const auto round = static_cast<size_t>(context_.now.nanos() / kDigestInterval.nanos());
  for (ReplicaSlot& slot : slots_) {
    std::optional<StateDigest> digest;
    if (slot.group != nullptr) {
      digest = slot.group->take_state_digest();
    }
    std::vector<raft::PeerView> peers;
    if (digest.has_value()) {
      peers = slot.group->raft().peers();
    }
    if (peers.empty()) {
      continue;
    }
    const raft::PeerView& checked_peer = peers[round % peers.size()];
    size_t voters = 1;        // including the leader
    size_t other_voters = 1;  // usable voters other than `checked_peer`, including the leader
    for (const raft::PeerView& peer : peers) {
      if (!peer.learner) {
        ++voters;
      }
      if (!peer.learner && peer.active && !peer.vote_unreliable && peer.node != checked_peer.node) {
        ++other_voters;
      }
    }
    if (checked_peer.learner || other_voters > voters / 2) {
      deps_.outboxes.ordered().add(checked_peer.node, slot.group->id(), rpc::ItemKind::kStateDigest,
                                   encode(*digest), {});
    } else {
      slot.group->resend_state_digest();
    }
  }
}

// ---- events -------------------------------------------------------------------------------------

void Replicas::on_raft_message(NodeId from, GroupId id, const Buffer& bytes) {
  Group* const group = find(id);
  if (group == nullptr || deps_.bootstrapper.awaits_initial_members()) {
    return;  // placement has not created the replica yet, or has removed it
  }
  // Fast path: the two most frequent messages are decoded without building a raft::Message.
  raft::AppendAck ack;
  if (raft::decode(bytes.view(), ack)) {
    ++context_.counters.messages_received;
    return group->step(ack, from, context_.now);
  }
  raft::SingleAppend append;
  if (raft::decode(bytes.view(), bytes, append)) {
    ++context_.counters.messages_received;
    return group->step(append, from, context_.now);
  }
  Result<raft::Message> message = raft::decode_message(bytes);
  if (!message.ok()) {
    ++context_.counters.messages_bad;
    return;
  }
  message->from = from;
  message->to = context_.options.id;
  ++context_.counters.messages_received;
  group->step(std::move(*message), context_.now);
}

void Replicas::on_group_changed(Group& group) {
  // This function runs at every step of an election or membership change, so check that the leader
  // has really changed before counting a leader change.
  if (const NodeId leader = group.raft().leader(); !leader.none()) {
    const NodeId previous_leader = std::exchange(slots_[group.id().value()].leader, leader);
    if (!previous_leader.none() && previous_leader != leader) {
      ++context_.counters.leader_changes;
    }
  }
  update_timeouts(group);
  deps_.delegate.on_role_changed(group.id());
  if (group.raft().leader().none()) {
    leaderless_.try_emplace(group.id(), context_.now);
  } else {
    deps_.bootstrapper.on_election();
    leaderless_.erase(group.id());
  }
}

void Replicas::on_link(NodeId peer, bool up) {
  for_each([&](Group& group) { group.on_link(peer, up, context_.now); });
}

// Called when a peer was lost, has returned or has restarted. The peer may have missed entries or
// lost its leaderships. Idle (quiet) groups send no Raft heartbeats, so they would not notice. Wake
// up each idle group whose leader is this node or the peer.
void Replicas::on_peer_changed(NodeId peer) {
  for_each([&](Group& group) {
    group.resend_state_digest();
    if (group.raft().is_quiet() && (group.is_leader() || group.raft().leader() == peer)) {
      group.wake(context_.now);
    }
  });
}

void Replicas::update_timeouts(Group& group) {
  group.log().raft().set_timing(deps_.peers.timing_of(group.raft().config(), group.is_leader()));
}

// Prefers the follower with the longest log, because it can take over the leadership soonest.
template <class IsSuitable>
NodeId Replicas::pick_transferee(const Group& group, const IsSuitable& is_suitable) const {
  std::optional<raft::PeerView> best;
  for (const raft::PeerView& peer : group.raft().peers()) {
    const bool is_eligible = peer.active && !peer.learner && peer.node != context_.options.id;
    if (is_eligible && is_suitable(peer) && (!best.has_value() || best->match < peer.match)) {
      best = peer;
    }
  }
  if (!best.has_value()) {
    return NodeId();
  }
  return best->node;
}

void Replicas::transfer_all_leaderships(bool saves_first) {
  for_each([this, saves_first](Group& group) {
    // A node that is still replaying its log could serve no request until it has finished.
    NodeId transferee = pick_transferee(group, [this](const raft::PeerView& peer) {
      return !deps_.peers.report_of(peer.node).is_behind;
    });
    if (transferee.none()) {
      transferee = pick_transferee(group, [](const raft::PeerView&) { return true; });
    }
    if (transferee.none()) {
      return;
    }
    if (saves_first) {
      (void)group.transfer_leadership(transferee, /*is_stopping=*/true);
    } else {
      (void)group.transfer_without_flush(transferee);
    }
  });
}

// Transfers this node's leaderships away if a peer would have been a better leader for a while:
// - Its disk is much faster. A leader's proposals wait for its own flushes, so its disk slows down
//   every write of its groups.
// - It reaches more nodes. A node cannot serve a group whose leader it does not reach.
// Both comparisons are relative: if all disks are slow, or a node is down for all, no leader moves.
void Replicas::transfer_to_better_leaders() {
  const HeartbeatReport own_report = deps_.peers.report_of(context_.options.id);
  const auto is_faster = [&](NodeId peer) {
    const HeartbeatReport other = deps_.peers.report_of(peer);
    return own_report.has_slower_disk_than(other, kSlowDiskFactor) && !other.is_behind &&
           !other.has_fewer_live_peers_than(own_report) && deps_.peers.is_alive(peer);
  };
  const auto is_better = [&](NodeId peer) {
    const HeartbeatReport other = deps_.peers.report_of(peer);
    return is_faster(peer) || (own_report.has_fewer_live_peers_than(other) &&
                               other.can_take_over_from(own_report) && deps_.peers.is_alive(peer));
  };
  if (std::ranges::none_of(deps_.peers.all(), is_better)) {
    transfer_at_ = Instant::never();
    return;
  }
  const bool is_slow = std::ranges::any_of(deps_.peers.all(), is_faster);
  transfer_at_ = std::min(
      transfer_at_, context_.now + (is_slow ? kSlowDiskTransferDelay : kBrokenLinkTransferDelay));
  if (context_.now < transfer_at_) {
    return;
  }
  transfer_at_ = Instant::never();
  for_each([&](Group& group) {
    const NodeId transferee = pick_transferee(group, [&](const raft::PeerView& peer) {
      return !peer.vote_unreliable && is_better(peer.node);
    });
    if (!transferee.none() && group.transfer_leadership(transferee).ok() && is_faster(transferee)) {
      ++context_.counters.slow_disk_transfers;
    }
  });
}

// A replica has finished its replay when it has applied the log that it had at startup. But a new
// leader may truncate that log, so the replica might not reach that index. The replay therefore
// also counts as finished once the replica knows a leader and has applied all committed entries.
bool Replicas::is_any_behind() {
  std::erase_if(replaying_, [this](const auto& replaying) {
    const Group& group = *find(replaying.first);
    return group.applied() >= replaying.second ||
           (group.applied() >= group.raft().commit() && !group.raft().leader().none());
  });
  return !halted_.empty() || std::ranges::any_of(replaying_, [this](const auto& replaying) {
    const Group& group = *find(replaying.first);
    return group.applied() < group.raft().commit();
  });
}

// ---- views --------------------------------------------------------------------------------------

std::vector<GroupId> Replicas::ids() const {
  std::vector<GroupId> all;
  for (uint32_t g = 0; g < slots_.size(); ++g) {
    if (slots_[g].group != nullptr) {
      all.push_back(GroupId(g));
    }
  }
  return all;
}

size_t Replicas::leader_count() const {
  return static_cast<size_t>(std::ranges::count_if(slots_, [](const ReplicaSlot& slot) {
    return slot.group != nullptr && slot.group->is_leader();
  }));
}

void Replicas::check_invariants() const {
  for (const ReplicaSlot& slot : slots_) {
    if (slot.group != nullptr) {
      slot.group->raft().check_invariants();
      ASSERT(slot.group->dirty || slot.group->raft().has_ready() ||
             slot.group->raft().leader().none() == leaderless_.contains(slot.group->id()));
    }
  }
}

namespace {

// By creating this file in the data directory, the operator accepts the loss of damaged entries
// that no other node has. The next start drops them and removes the file.
constexpr const char* kAcceptLossFileName = "accept-loss";

// Returns the term of the entry at `index`, which must be in the log or be its compaction point.
Term term_at(const wal::RecoveredGroup& log, Index index) {
  Term term;
  for (const wal::TermRun& run : log.terms) {
    if (run.first <= index) {
      term = run.term;
    }
  }
  return term;
}

std::vector<raft::TermRun> term_runs_from(const wal::RecoveredGroup& log, Index index, Term term) {
  std::vector<raft::TermRun> runs = {{index, term}};
  for (const wal::TermRun& run : log.terms) {
    if (run.first > index && run.term != runs.back().term) {
      runs.push_back({run.first, run.term});
    }
  }
  return runs;
}

std::vector<raft::Entry> configs_of(const wal::RecoveredGroup& log, Index after) {
  std::vector<raft::Entry> configs;
  for (const wal::Record& record : log.preloaded) {
    if (record.index > after) {
      configs.push_back({record.index, record.term, static_cast<raft::EntryKind>(record.kind),
                         record.timestamp, record.payload});
    }
  }
  return configs;
}

std::vector<raft::LogHole> holes_of(const wal::RecoveredGroup& log, Index after) {
  std::vector<raft::LogHole> holes;
  for (const wal::LogHole& hole : log.holes) {
    if (hole.last > after) {
      holes.push_back({std::max(hole.first, after.next()), hole.last});
    }
  }
  return holes;
}

bool is_in_hole(const wal::RecoveredGroup& log, Index index) {
  return std::ranges::any_of(log.holes, [index](const wal::LogHole& hole) {
    return hole.first <= index && index <= hole.last;
  });
}

bool is_only_member(const raft::Config& config, NodeId node) {
  return config.voters == std::vector<NodeId>{node} && !config.joint() && config.learners.empty();
}

// Returns true if this node appears to be the only one in the cluster. The caller passes group 0,
// which is loaded first and has a replica on every node.
bool is_only_member(const Group* group, NodeId node) {
  return group != nullptr && is_only_member(group->raft().config(), node);
}

// True if this node is the group's only voter. No other node is then guaranteed to have the log,
// because learners may lag.
bool is_only_voter(const raft::Config& config, const Options& options) {
  if (config.voters.empty()) {
    return options.initial_members.size() == 1;
  }
  return config.voters == std::vector<NodeId>{options.id} && !config.joint();
}

// Like is_only_voter() above, for a group that is not loaded yet. It uses the newest configuration
// in the snapshot or the log.
bool is_only_voter(const wal::RecoveredGroup& log, const wal::SnapshotStore& snapshots,
                   const Options& options) {
  raft::ConfigHistory configs(Index(), {});
  const std::vector<wal::SnapshotInfo> all = snapshots.list();
  const auto info = std::ranges::find_if(
      all, [&](const wal::SnapshotInfo& each) { return each.group == log.group; });
  if (!log.compacted.none() && info != all.end()) {
    if (const Result<raft::SnapshotMeta> meta = to_snapshot_meta(*info); meta.ok()) {
      configs.reset(meta->index, meta->config);
    }
  }
  for (const raft::Entry& entry : configs_of(log, configs.newest_index())) {
    configs.add(entry);
  }
  return is_only_voter(configs.newest(), options);
}

// Replaces each damaged entry with an empty entry, in the groups where this node is the only voter.
// The operator requests this by creating the file kAcceptLossFileName. Returns the affected groups.
std::vector<GroupId> accept_data_loss(std::span<wal::RecoveredGroup> groups, Storage& storage,
                                      const Options& options) {
  wal::Wal& wal = storage.wal();
  std::vector<GroupId> accepted_groups;
  for (wal::RecoveredGroup& log : groups) {
    if (!is_only_voter(log, storage.snapshots(), options)) {
      continue;
    }
    const std::string name = str_format("group {}", log.group);
    for (const wal::LogHole& hole : std::exchange(log.holes, {})) {
      std::vector<wal::Record> replacements;
      for (Index index = hole.first; index <= hole.last; ++index) {
        wal::Record empty{
            .index = index, .term = term_at(log, index), .timestamp = {}, .payload = {}};
        if (index == Index(1)) {  // entry 1 must name the members
          const raft::ConfigChange initial_change{{{raft::ChangeKind::kAddVoter, options.id}}};
          empty.kind = static_cast<uint8_t>(raft::EntryKind::kConfig);
          empty.payload = Buffer::adopt(raft::encode(initial_change));
          log.preloaded.insert(log.preloaded.begin(), empty);
        }
        replacements.push_back(std::move(empty));
      }
      wal.append(log.group, nullptr, replacements);
      storage.add_startup_message(
          str_format("{} continues without its entries {} to {}", name, hole.first, hole.last));
    }
    if (std::exchange(log.tail_suspect, false)) {
      wal.clear_tail_suspect(log.group);
      storage.add_startup_message(
          str_format("{} continues without any entries that followed entry {}", name, log.last));
    }
    accepted_groups.push_back(log.group);
  }
  return accepted_groups;
}

raft::HardState hard_state_of(const wal::StoredHardState& state) {
  return {state.term, state.vote, state.commit};
}

// Adds advice for the operator to an error from loading a snapshot. The file's checksums were
// correct, so if the state machine rejects it, another version of the program must have written it.
Status with_version_advice(const Status& error, GroupId id, env::Disk& disk,
                           const std::string& current_version) {
  if (error.ok() || error.code() == Code::kPreconditionFailed) {
    return error;
  }
  const std::string last_version = load_program_version(disk);
  std::string writer_version;
  if (last_version.empty()) {
    writer_version = "another version";
  } else if (last_version == current_version) {
    writer_version = "another build of version " + last_version;
  } else {
    writer_version = "version " + last_version;
  }
  return error.with_message(
      str_format("the data of group {} was written by {} and this version cannot read it ({}). The "
                 "file is not damaged, and nothing was changed: start the version that wrote it, "
                 "make a backup, and restore it into a new cluster",
                 id, writer_version, error.message()));
}

// Creates replicas from the recovered logs and snapshots.
class ReplicaLoader {
 public:
  ReplicaLoader(env::Disk& disk, const RecoveryDependencies& deps)
      : disk_(disk),
        options_(deps.context.options),
        storage_(deps.storage),
        replicas_(deps.replicas),
        bootstrapper_(deps.bootstrapper),
        scheduler_(deps.scheduler) {}

  [[nodiscard]] Status load_groups(std::vector<wal::RecoveredGroup> recovered);

 private:
  [[nodiscard]] Status load_group(const wal::RecoveredGroup& log,
                                  const wal::SnapshotInfo* snapshot);
  void discard_group(const wal::RecoveredGroup& log);
  [[nodiscard]] Status restore_machine(GroupId id, state::GroupMachine& machine, Stamp& stamp);
  void make_room(const state::GroupMachine& loading);

  env::Disk& disk_;
  const Options& options_;
  Storage& storage_;
  Replicas& replicas_;
  Bootstrapper& bootstrapper_;
  TurnScheduler& scheduler_;
  uint64_t snapshot_bytes_ = 0;  // the total size of all groups' snapshots, for progress reports
  uint64_t restored_bytes_ = 0;
  uint64_t loaded_memory_bytes_ = 0;  // of the groups that are complete
};

Status ReplicaLoader::load_groups(std::vector<wal::RecoveredGroup> recovered) {
  std::map<GroupId, wal::SnapshotInfo> snapshots;
  for (wal::SnapshotInfo& info : storage_.snapshots().list()) {
    const GroupId group = info.group;
    snapshot_bytes_ += info.bytes;
    snapshots[group] = std::move(info);
  }
  for (const wal::RecoveredGroup& log : recovered) {
    // Every group starts in term 1, so a higher term proves that the cluster is not new.
    if (log.state.term > Term(1)) {
      bootstrapper_.on_election();
    }
    const auto found = snapshots.find(log.group);
    RETURN_IF_ERROR(load_group(log, found == snapshots.end() ? nullptr : &found->second));
    if (found != snapshots.end()) {
      snapshots.erase(found);
    }
  }
  // These groups have a snapshot but no log, because a log segment with their records was lost. The
  // snapshot still holds acknowledged state, so load it, but mark the replica as suspect (barred
  // from voting until it has caught up).
  for (const auto& [group, info] : snapshots) {
    wal::RecoveredGroup log;
    log.group = group;
    log.tail_suspect = true;
    storage_.add_startup_message(str_format("group {} has a snapshot but no log", group));
    RETURN_IF_ERROR(load_group(log, &info));
  }
  // Raft may have found that a replica lacks entries (see raft::reconcile_restored_state()). Such a
  // replica is "suspect" and must not vote. Record that in the identity file, so that it survives a
  // restart.
  std::vector<GroupId> suspects;
  std::string damaged_group_list;
  for (const GroupId id : replicas_.ids()) {
    const raft::Node& replica = replicas_.find(id)->raft();
    if (replica.is_suspect()) {
      suspects.push_back(id);
    }
    if ((replica.is_suspect() || replica.has_holes()) &&
        is_only_voter(replica.config(), options_)) {
      if (!damaged_group_list.empty()) {
        damaged_group_list += ", ";
      }
      damaged_group_list += std::to_string(id.value());
    }
  }
  if (!damaged_group_list.empty()) {
    storage_.add_startup_message(
        str_format("a part of the log is damaged, and no other node has it. These groups are "
                   "unavailable: {}. Restore a backup; or, to continue without that part, create "
                   "an empty file \"{}\" in the data directory and restart the node",
                   damaged_group_list, kAcceptLossFileName));
  }
  return storage_.set_suspects(suspects, true);
}

Status ReplicaLoader::load_group(const wal::RecoveredGroup& log,
                                 const wal::SnapshotInfo* snapshot) {
  if (log.group.value() > storage_.identity().groups) {
    return Status(
        Code::kCorrupted,
        str_format("the log mentions group {}, which this cluster does not have", log.group));
  }
  raft::RestoredState restored;
  restored.hard_state = hard_state_of(log.state);
  restored.tail_suspect =
      log.tail_suspect || std::ranges::binary_search(storage_.identity().suspect_groups, log.group);
  restored.last = log.last;
  if (snapshot != nullptr && snapshot->index >= log.compacted) {
    Result<raft::SnapshotMeta> meta = to_snapshot_meta(*snapshot);
    RETURN_IF_ERROR(meta);
    restored.snapshot = *meta;
    restored.terms = term_runs_from(log, meta->index, meta->term);
    // If the log ends before the snapshot or has another term at its index, the snapshot came from
    // a leader and replaces the whole log.
    if (meta->index >= log.last || term_at(log, meta->index) != meta->term) {
      restored.last = meta->index;
      restored.terms = {{meta->index, meta->term}};
      // If the log entry at the snapshot's index was lost on disk, its term is only a guess. So the
      // later entries, which were just dropped, may have been valid and acknowledged. The replica
      // must then not vote until it has caught up.
      restored.tail_suspect |= meta->index < log.last && is_in_hole(log, meta->index);
    }
    const bool continues_log = meta->index <= log.last && term_at(log, meta->index) == meta->term;
    if (meta->index > log.compacted && continues_log) {
      storage_.retention().release(log.group, meta->index, meta->term);
    } else if (meta->index > log.compacted) {
      storage_.wal().compact(log.group, meta->index, meta->term);
    }
  } else if (!log.compacted.none()) {
    if (is_only_member(replicas_.find(GroupId(0)), options_.id)) {
      return lost_snapshot_error(log.group);
    }
    discard_group(log);
    restored.last = Index();
    restored.hard_state.commit = Index();
    restored.tail_suspect = true;
  } else {
    for (const wal::TermRun& run : log.terms) {
      restored.terms.push_back({run.first, run.term});
    }
  }
  if (restored.last > restored.snapshot.index) {
    restored.configs = configs_of(log, restored.snapshot.index);
    restored.holes = holes_of(log, restored.snapshot.index);
  }
  std::unique_ptr<state::GroupMachine> machine = replicas_.new_machine(log.group);
  Stamp stamp;
  const Index index = restored.snapshot.index;
  const Status status = index.none() ? Status() : restore_machine(log.group, *machine, stamp);
  // kPreconditionFailed means that a newer release wrote the snapshot. The node then starts with
  // this replica halted. Any other error keeps the node from starting.
  if (!status.ok() && status.code() != Code::kPreconditionFailed) {
    return status;
  }
  Group& group = replicas_.add(log.group, {std::move(restored), std::move(machine), stamp});
  if (!status.ok()) {
    group.halt_at_snapshot(index, status);
  }
  if (group.raft().has_ready()) {
    scheduler_.mark_dirty(group);  // a sole voter campaigns at once
  }
  return Status::success();
}

// Removes what is left of a replica whose snapshot is lost, so that the leader sends a new
// snapshot.
void ReplicaLoader::discard_group(const wal::RecoveredGroup& log) {
  storage_.add_startup_message(str_format(
      "group {} lost its snapshot and will be brought up to date by its leader", log.group));
  storage_.wal().remove_group(log.group);
  // Remove old snapshot files, which could otherwise seem newer than the leader's snapshot.
  storage_.snapshots().remove_group(log.group);
  // Keep the term and the vote, so that the replica never votes twice in one term.
  const wal::StoredHardState hard_state = log.state;
  storage_.wal().append(log.group, &hard_state, {});
}

Status ReplicaLoader::restore_machine(GroupId id, state::GroupMachine& machine, Stamp& stamp) {
  constexpr size_t kPieceBytes = 1024 * 1024;
  constexpr size_t kStampBytes = 8;
  Result<std::unique_ptr<wal::SnapshotReader>> reader = storage_.snapshots().newest(id);
  RETURN_IF_ERROR(reader);
  machine.restore_begin();
  uint64_t offset = 0;
  while (true) {
    options_.on_progress("loading snapshots", restored_bytes_, snapshot_bytes_);
    const Result<std::string> piece = (*reader)->read(offset, kPieceBytes);
    RETURN_IF_ERROR(piece);
    if (piece->empty()) {
      loaded_memory_bytes_ += machine.memory_bytes();
      return with_version_advice(machine.restore_end(), id, disk_, options_.program_version);
    }
    std::string_view rest = *piece;
    if (offset == 0) {
      if (rest.size() < kStampBytes) {
        return Status(Code::kCorrupted, "a snapshot ends before its timestamp");
      }
      stamp = Reader(rest).stamp();
      rest.remove_prefix(kStampBytes);
    }
    RETURN_IF_ERROR(
        with_version_advice(machine.restore_piece(rest), id, disk_, options_.program_version));
    offset += piece->size();
    restored_bytes_ += piece->size();
    make_room(machine);
  }
}

// The event loop does not run yet, so the groups that are complete cannot spill in the background.
void ReplicaLoader::make_room(const state::GroupMachine& loading) {
  if (!options_.make_room(loaded_memory_bytes_ + loading.memory_bytes())) {
    return;
  }
  loaded_memory_bytes_ = 0;
  for (const GroupId id : replicas_.ids()) {
    loaded_memory_bytes_ += replicas_.find(id)->machine().memory_bytes();
  }
}

}  // namespace

Status recover(const Environment& environment, const RecoveryDependencies& deps) {
  Storage& storage = deps.storage;
  RETURN_IF_ERROR(storage.open_identity());
  deps.context.active_level = storage.identity().level;
  if (deps.context.active_level > environment.registry.level()) {
    return Status(
        Code::kCorrupted,
        str_format("the cluster has been upgraded to format level {}, and this release knows level "
                   "{}; the data is unchanged: start the release that the other nodes run",
                   deps.context.active_level, environment.registry.level()));
  }
  wal::Options wal_options = deps.context.options.wal;
  wal_options.preloaded_kinds = {static_cast<uint8_t>(raft::EntryKind::kConfig)};
  // After a read error, at any time, the WAL asks whether this node has the only copy of the log.
  wal_options.is_sole_replica = [deps](GroupId id, const wal::RecoveredGroup* recovered_log) {
    if (recovered_log != nullptr) {
      return is_only_voter(*recovered_log, deps.storage.snapshots(), deps.context.options);
    }
    Group* const replica = deps.replicas.find(id);
    const bool is_sole_replica =
        replica != nullptr && is_only_voter(replica->raft().config(), deps.context.options);
    if (is_sole_replica) {
      // No peer can supply the unreadable entry, so take a snapshot, after which the entry is no
      // longer needed. The group's next tick starts that snapshot.
      deps.ticker.activate(*replica);
    }
    return is_sole_replica;
  };
  wal_options.on_postponed = [&storage](const Status& status) {
    storage.on_flush_postponed(status);
  };
  const Options::Progress& on_progress = deps.context.options.on_progress;
  wal_options.on_progress = [&on_progress](size_t done, size_t segments) {
    on_progress("reading the log", done, segments);
  };
  if (storage.identity().is_established) {
    on_progress("checking snapshots", 0, 1);
  }
  Result<wal::Wal::OpenResult> opened = storage.open_log(environment.clock, wal_options);
  RETURN_IF_ERROR(opened);
  deps.replicas.reserve_slots(storage.identity().groups);
  if (environment.disk.open(kAcceptLossFileName, env::OpenMode::kRead).ok()) {
    const std::vector<GroupId> accepted_groups =
        accept_data_loss(opened->groups, storage, deps.context.options);
    // A replica with a damaged log must not vote. The operator has accepted the loss, so lift that
    // bar.
    RETURN_IF_ERROR(storage.set_suspects(accepted_groups, false));
    RETURN_IF_ERROR(environment.disk.remove(kAcceptLossFileName));
  }
  RETURN_IF_ERROR(ReplicaLoader(environment.disk, deps).load_groups(std::move(opened->groups)));
  if (!storage.identity().is_established) {
    return deps.bootstrapper.begin(opened->may_have_lost_groups, deps.context.clock.now());
  }
  // The identity file may list a replica as suspect (barred from voting) although the replica no
  // longer exists. Normally the process crashed between removing the replica and updating the list,
  // so finish that update now. But if log damage may have erased whole groups, keep the list as it
  // is, because it may be the only record of that loss.
  for (const GroupId id : storage.identity().suspect_groups) {
    if (deps.replicas.find(id) == nullptr && !opened->may_have_lost_groups) {
      deps.replicas.on_removal_durable(id);
    }
  }
  return Status::success();
}

void Replicas::reserve_slots(size_t max_group_id) {
  slots_.resize(std::max(slots_.size(), max_group_id + 1));
}

void Replicas::on_removal_durable(GroupId id) {
  removed_replicas_.emplace_back(id, slots_[id.value()].serial);
}

std::unique_ptr<state::GroupMachine> Replicas::new_machine(GroupId id) const {
  return std::make_unique<state::GroupMachine>(deps_.registry, id);
}

}  // namespace quorate::node
