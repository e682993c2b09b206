// SPDX-License-Identifier: Apache-2.0
#include "node/node.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "meta/state.h"
#include "node/replica/replicas.h"

namespace quorate::node {
namespace {

// Returns a number that identifies this start of the process. It differs between any two starts of
// a node, unless the wall clock and the monotonic clock both repeat their values.
uint64_t incarnation_at(const env::Clock& clock) {
  return mix64(static_cast<uint64_t>(clock.wall().micros())) ^
         static_cast<uint64_t>(clock.now().nanos());
}

}  // namespace

Result<std::unique_ptr<Node>> Node::open(const Environment& environment, const Options& options) {
  if (options.id.none()) {
    return Status(Code::kInvalidArgument, "the node id must be greater than zero");
  }
  if (options.groups == 0 || options.groups > kSlots) {
    return Status(Code::kInvalidArgument,
                  str_format("the number of groups must be from 1 to {}", kSlots));
  }
  if (options.partitions > options.groups) {
    return Status(Code::kInvalidArgument,
                  "the default keyspace cannot have more partitions than there are groups");
  }
  if (options.crash_file != nullptr) {
    options.crash_file->on_start(options.boot_id);
  }
  std::unique_ptr<Node> node(new Node(environment, options));
  RETURN_IF_ERROR(recover(environment, {node->context_, node->storage_, node->replicas_,
                                        node->bootstrapper_, node->scheduler_, node->ticker_}));
  RETURN_IF_ERROR(options.sync_crash_file());
  node->has_restarted_ = node->identity().is_established;
  store_program_version(environment.disk, options.program_version);
  environment.net.set_handler(node.get());
  node->ticker_.arm(true);
  node->scheduler_.schedule();
  return node;
}

// Some data members receive references to other data members that are not constructed yet. A
// constructor may store such a reference, but must not use it.
Node::Node(const Environment& environment, Options settings)
    : net_(environment.net),
      options_(std::move(settings)),
      context_(environment.clock, environment.timer, options_),
      storage_(environment.disk, context_),
      replicas_(context_, {*this, environment.registry, storage_, bootstrapper_, peers_, outboxes_,
                           scheduler_, ticker_}),
      bootstrapper_(options_, storage_, replicas_, [this] { on_group_count_changed(); }),
      outboxes_(environment.net, context_.counters),
      peers_(context_, outboxes_, incarnation_at(environment.clock), environment.registry.level()),
      ticker_(context_, [this] { tick(); }),
      scheduler_(context_, {*this, ticker_, listeners_, flushes_, storage_.failure()}),
      dispatcher_(environment, context_,
                  {replicas_, peers_, scheduler_, bootstrapper_, storage_.failure(), outboxes_,
                   listeners_, flushes_},
                  incarnation_at(environment.clock)),
      cache_(context_, {replicas_, dispatcher_, outboxes_, scheduler_, storage_.failure()}, *this,
             environment.registry, incarnation_at(environment.clock)),
      cache_protocol_(cache_.protocol()) {
  for (const PeerAddresses& peer : options_.initial_members) {
    if (peer.id != options_.id) {
      set_peer(peer.id, peer.address);
    }
  }
}

// The callbacks of waiting requests may use the node. So shut_down() fails these requests before
// any data member is destroyed.
Node::~Node() {
  shut_down();
  if (options_.crash_file != nullptr) {
    CrashLoopGuard::save_watermarks(context_);
    options_.crash_file->on_clean_stop(options_.sync_crash_file);
  }
}

void Node::shut_down() {
  lifetime_.end();
  net_.set_handler(nullptr);
  replicas_.for_each([](Group& replica) { replica.fail_pending_requests(); });
}

// During a rolling upgrade, commands in a new data format are rejected until the cluster has
// enabled that format. This check runs on the node that the client is connected to. It cannot run
// on the group's leader, which may not know yet that the format has been enabled.
void Node::propose(const state::Command& command, state::Done done) {
  if (command.level > active_level() && !MUTANT(newer_commands_need_one_node)) {
    // A node with a new data directory has to learn the active level from the meta group.
    const bool is_level_known = context_.active_level > 0 || meta_state() != nullptr;
    Status refusal;
    if (is_level_known) {
      refusal = Status(Code::kPreconditionFailed,
                       state::not_finalized_error("the request", command.level));
    } else {
      refusal = Status(Code::kUnavailable, "this node has not loaded the cluster map yet");
    }
    return done(refusal, {}, {command.group, {}, {}, id()});
  }
  dispatcher_.propose(command, std::move(done));
}

const meta::State* Node::meta_state() const {
  const Group* const replica = group(meta::kMetaGroup);
  if (replica == nullptr || replica->state().is_rebuilding()) {
    return nullptr;
  }
  const auto* state =
      state::machine_cast<meta::State>(replica->machine().service(state::ServiceId::kMeta));
  if (state == nullptr || state->map().settings.cluster_id == 0) {
    return nullptr;
  }
  return state;
}

uint8_t Node::meta_level() const {
  const Group* const meta = group(GroupId());
  if (meta == nullptr || meta->state().is_rebuilding()) {
    return 0;
  }
  return meta->machine().level();
}

// ---- replicas -----------------------------------------------------------------------------------

std::unique_ptr<Group> Node::make_group(GroupId id, uint64_t replica_serial,
                                        const raft::Options& options, InitialReplicaState state) {
  Group::Dependencies dependencies{
      .delegate = replicas_,
      .log = {context_, storage_, outboxes_, flushes_},
      .scheduler = scheduler_,
      .peers = peers_,
      .rerouter = dispatcher_,
      .make_gate = [this](Group& group) { return cache_.make_gate(group); }};
  return std::make_unique<Group>(id, replica_serial, options, std::move(state),
                                 std::move(dependencies));
}

void Node::on_role_changed(GroupId id) {
  peers_.refresh_active_peers_soon();
  dispatcher_.on_leader_changed(id);
  listeners_.note_role_changed(id);
}

void Node::on_destroyed(GroupId id, std::vector<WaitingRead> reads) {
  dispatcher_.on_leader_changed(id);
  for (WaitingRead& read : reads) {
    dispatcher_.forward_read(id, std::move(read));
  }
}

// ---- the turn -----------------------------------------------------------------------------------

void Node::turn() {
  if (!failure().ok()) {
    return;
  }
  ++context_.counters.turns;
  context_.now = context_.clock.now();
  context_.inline_read_time = Duration();
  replicas_.replace_diverged();
  scheduler_.batching_policy().begin_turn(context_.now);
  // In a new cluster, no group may run until all initial nodes (the founders) have created their
  // groups. Otherwise a slow founder would look like one that has lost its disk (see
  // bootstrapper.h).
  if (!bootstrapper_.awaits_initial_members()) {
    scheduler_.run_dirty_groups(scheduler_.has_many_dirty_groups());
  }
  if (!failure().ok()) {
    return;
  }
  activate_level(meta_level());
  send_and_flush();
  scheduler_.release_held_proposals();
  listeners_.notify([this](GroupId id) {
    return group(id) != nullptr && group(id)->state().has_paused_command();
  });
}

// Sends the queued messages to the peers, and then starts a WAL flush. This order lets the
// followers write to disk in parallel with this node. Returns true if there was anything to send or
// to write.
bool Node::send_and_flush() {
  wal::Wal& wal = storage_.wal();
  const bool has_output = !outboxes_.empty() || (!flushes_.is_in_progress() && wal.dirty());
  send_queued();
  if (!flushes_.is_in_progress() && (wal.dirty() || flushes_.has_waiters())) {
    flushes_.begin(context_.now);
    sync_time_at_flush_start_ = wal.stats().sync_time;
    wal.flush(lifetime_.guard([this, has_groups = !bootstrapper_.is_pending()](
                                  const Status& status) { on_flushed(status, has_groups); }));
  }
  return has_output;
}

void Node::send_queued() {
  cache_protocol_.send_invalidations();
  outboxes_.flush();
}

// Called when a WAL flush is complete. `has_groups` is true if this node had already created its
// initial groups when the flush began, so that the flush has made them durable.
void Node::on_flushed(const Status& status, bool has_groups) {
  context_.now = context_.clock.now();
  const Duration flush_time = flushes_.age(context_.now);
  flush_latencies_.add(flush_time, context_.now);
  sync_latencies_.add(
      std::min(flush_time, storage_.wal().stats().sync_time - sync_time_at_flush_start_),
      context_.now);
  if (!status.ok()) {
    ++context_.counters.flush_failures;
    storage_.fail(status);
  }
  complete_flush(has_groups);
}

void Node::complete_flush(bool has_groups) {
  // Before acknowledging any entry, mark the data directory as established in its identity file.
  // Without that mark, a restart could bootstrap the groups again and lose acknowledged entries.
  if (failure().ok() && !identity().is_established && has_groups && !bootstrapper_.is_pending()) {
    const Status stored = storage_.mark_established();
    context_.now = context_.clock.now();
    if (stored.reason() == Reason::kOutOfDescriptors) {
      storage_.on_flush_postponed(stored);
      context_.timer.start(context_.now + env::kOpenRetryPause,
                           lifetime_.guard([this] { complete_flush(true); }));
      return;
    }
    if (!stored.ok()) {
      storage_.fail(stored);
    }
  }
  flushes_.end();
  storage_.on_flushed();
  if (failure().ok()) {
    acknowledge_flush();
  } else {
    flushes_.clear();
  }
}

// Tells the groups, and their leaders, that the entries of the completed flush are durable.
void Node::acknowledge_flush() {
  const std::vector<FlushWaitQueue::WaitingGroup>& flushed_groups =
      flushes_.current_waiters().groups;
  std::span<const raft::Message> messages = flushes_.current_waiters().messages;
  for (size_t i = 0; i < flushed_groups.size(); ++i) {
    prefetch_for_work(flushed_groups.size(), i,
                      [&](size_t n) { return group(flushed_groups[n].group); });
    const FlushWaitQueue::WaitingGroup& waiting = flushed_groups[i];
    ASSERT(waiting.message_count <= messages.size());
    // The replica may have been destroyed and recreated during the flush. The new replica does not
    // have the flushed entries, so it must not acknowledge them.
    if (Group* const group = replicas_.find(waiting.group, waiting.replica_serial);
        group != nullptr) {
      if (!waiting.leader.none()) {
        outboxes_.send(waiting.group, waiting.ack, waiting.leader);
      }
      group->on_persisted(waiting.point, messages.first(waiting.message_count), context_.now);
    }
    messages = messages.subspan(waiting.message_count);
  }
  ASSERT(messages.empty(), "each message of a flush must belong to one of its groups");
  flushes_.clear();
  scheduler_.release_held_proposals();
  scheduler_.schedule();
}

// ---- time ---------------------------------------------------------------------------------------

void Node::tick() {
  context_.now = context_.clock.now();
  if (ticker_.begin_tick()) {
    if (!bootstrapper_.awaits_initial_members()) {
      ticker_.tick_groups();
    }
    if (ticker_.take_heartbeat_due()) {
      send_heartbeats();
    }
    dispatcher_.tick();
    cache_protocol_.retry_waiting();
  }
  ticker_.arm(dispatcher_.is_idle() && !cache_protocol_.has_waiting());
}

// Leaders put a timestamp on each log entry, so a wrong clock can leave future times in the log.
// Checks whether the log timestamps of any local replica are far ahead of the cluster's clock. Just
// after this node starts, its replicas may lack the newest entries, so the result is kUnknown until
// they have caught up. This wait is skipped if a live peer already has a result, because
// is_cluster_time_skewed() takes that peer's result into account.
HeartbeatReport::TimestampSkew Node::detect_timestamp_skew() const {
  using enum HeartbeatReport::TimestampSkew;
  const bool has_time_reference = is_clock_skewed_.has_value() ||
                                  peers_.has_live_peer_with_skew(kCurrent) ||
                                  peers_.has_live_peer_with_skew(kAhead);
  const std::vector<GroupId> ids = replicas_.ids();
  const auto is_catching_up = [this](GroupId id) {
    const Group& replica = *replicas_.find(id);
    return !replicas_.halted().contains(id) &&
           (replica.raft().leader().none() ||
            replica.raft().term_at(replica.applied()) != replica.raft().term());
  };
  if (!has_time_reference && (ids.empty() || std::ranges::any_of(ids, is_catching_up))) {
    return kUnknown;
  }
  const Stamp latest_valid_time = context_.clock.wall_at(context_.now) + ClusterClock::kSkewMax;
  const auto is_ahead = [&](GroupId id) {
    return replicas_.find(id)->state().time_at(context_.now) > latest_valid_time;
  };
  return std::ranges::any_of(ids, is_ahead) ? kAhead : kCurrent;
}

// Returns true if the cluster's time must be treated as wrong. `own_skew` is the result of
// detect_timestamp_skew(). kUnknown counts as wrong only after a restart, because a new cluster has
// no earlier log timestamps that could be ahead of the clock.
bool Node::is_cluster_time_skewed(HeartbeatReport::TimestampSkew own_skew) const {
  using enum HeartbeatReport::TimestampSkew;
  return own_skew == kAhead || (own_skew == kUnknown && has_restarted_) ||
         context_.clock.is_skewed() || peers_.has_live_peer_with_skew(kAhead);
}

void Node::check_clock_skew() {
  // detect_timestamp_skew() visits every group, and there may be thousands. So as long as it finds
  // no problem (kCurrent), it runs only at this interval, not with every heartbeat.
  constexpr Duration kSkewCheckInterval = Duration::millis(500);
  HeartbeatReport::TimestampSkew& own_skew = peers_.own_report().timestamp_skew;
  if (own_skew != HeartbeatReport::TimestampSkew::kCurrent || context_.now >= skew_check_at_) {
    skew_check_at_ = context_.now + kSkewCheckInterval;
    own_skew = detect_timestamp_skew();
  }
  if (own_skew != HeartbeatReport::TimestampSkew::kUnknown) {
    is_clock_skewed_ = is_cluster_time_skewed(own_skew);
  }
}

// Returns the time after which a flush of this node is late: its own usual time, or that of the
// slowest peer if that is shorter. Without peers, every write must wait for this disk anyway.
Duration Node::typical_flush_time() const {
  if (peers_.all().empty() || MUTANT(proposals_wait_for_a_stalled_disk)) {
    return FlushWaitQueue::kBatchingDelayMax;
  }
  Duration slowest_peer;
  for (const NodeId peer : peers_.all()) {
    slowest_peer = std::max(slowest_peer, peers_.report_of(peer).flush_time);
  }
  return std::min(peers_.report_of(id()).flush_time, slowest_peer);
}

void Node::measure_loads() {
  const Duration elapsed = context_.now - loads_measured_at_;
  if (elapsed < meta::LoadBalancer::kSampleInterval) {
    return;
  }
  loads_measured_at_ = context_.now;
  meta::GroupLoads loads;
  replicas_.for_each([&](Group& replica) {
    if (const meta::GroupLoad load = replica.take_load(elapsed); load.requests() > 0) {
      loads[replica.id()] = load;
    }
  });
  peers_.set_own_loads(std::move(loads));
}

void Node::send_heartbeats() {
  if (!failure().ok()) {
    // The node has failed, but the process may stay up. Send no heartbeats, so that the peers
    // notice and elect new leaders.
    return send_queued();
  }
  if (peers_.take_active_peers_refresh_due()) {
    replicas_.for_each([this](Group& replica) {
      peers_.mark_members_active(replica.raft().config(), replica.raft().leader(),
                                 replica.is_leader());
    });
  }
  check_clock_skew();
  measure_loads();
  peers_.own_report().flush_time = flush_latencies_.median(context_.now);
  peers_.own_report().sync_time = sync_latencies_.median(context_.now);
  storage_.set_disk_latency(peers_.own_report().sync_time);
  peers_.own_report().is_behind = replicas_.is_any_behind();
  peers_.own_report().write_rate_max = storage_.snapshot_throttle().write_rate_max(context_.now);
  peers_.send_heartbeats(bootstrapper_.encode_stage(), bootstrapper_.has_seen_election());
  flushes_.set_typical_flush_time(typical_flush_time());
  // A leader with a hung disk must step down, because its heartbeats still prevent an election. The
  // disk counts as hung only if a quorum has committed entries that this node is still flushing.
  // Without that evidence, all disks may be slow, and another leader would be no faster.
  const auto lags_quorum = [this](const FlushWaitQueue::WaitingGroup& waiting) {
    const Group* const local_group = group(waiting.group);
    return local_group != nullptr && local_group->is_leader() &&
           local_group->raft().commit() >= waiting.point.last;
  };
  if (flushes_.is_hung_for(context_.now, lags_quorum)) {
    replicas_.transfer_all_leaderships();
  }
  replicas_.transfer_to_better_leaders();
  bootstrapper_.tick(context_.now);
  replicas_.retry_halted();
  replicas_.send_state_digests();
  storage_.save_clock_offset();
  // A new replica passes through the lower levels while it replays the log of an old cluster. If it
  // stored one of them, the node would refuse its next start.
  if (const uint8_t level = meta_level();
      level > identity().level && level >= kPreviousReleaseLevel) {
    if (const Status stored = storage_.set_level(level); !stored.ok()) {
      report_retry("upgrade", stored);
    }
  }
  cache_protocol_.renew_leases();
  replicas_.clear_recovered_suspects();
  for (const NodeId lost_peer : peers_.take_timed_out()) {
    replicas_.on_peer_changed(lost_peer);
  }
  send_queued();
}

// ---- other nodes --------------------------------------------------------------------------------

void Node::on_frame(NodeId from, std::string_view bytes) {
  context_.now = context_.clock.now();
  // Copy the frame once. The payloads of its entries then share this buffer, in Raft and in the
  // WAL.
  const Buffer frame = Buffer::copy(bytes);
  rpc::FrameReader reader(frame);
  // Decode in bounded chunks, because a frame may contain millions of empty items.
  constexpr size_t kDecodeBatchItems = 256;
  std::vector<rpc::FrameItem> items = std::exchange(frame_items_, {});
  do {
    items.clear();
    for (rpc::FrameItem item; items.size() < kDecodeBatchItems && reader.next(item);) {
      items.push_back(std::move(item));
    }
    const bool has_many_groups = scheduler_.has_many_dirty_groups(items.size());
    for (size_t i = 0; i < items.size(); ++i) {
      prefetch_for_work(items.size(), i, [&](size_t n) { return group(items[n].group); });
      on_frame_item(from, items[i]);
      if (has_many_groups && (i + 1) % options_.groups_per_block == 0 && failure().ok() &&
          !bootstrapper_.awaits_initial_members()) {
        scheduler_.run_dirty_groups(
            true);  // process these groups now, while they are still in the CPU caches
      }
    }
  } while (items.size() == kDecodeBatchItems);
  items.clear();
  frame_items_ = std::move(items);
  if (!reader.ok()) {
    ++context_.counters.messages_bad;
  }
  scheduler_.schedule();
}

void Node::on_frame_item(NodeId from, const rpc::FrameItem& item) {
  const std::string_view bytes = item.bytes.view();
  switch (item.kind) {
    case rpc::ItemKind::kRaft: replicas_.on_raft_message(from, item.group, item.bytes); break;
    case rpc::ItemKind::kRequest: dispatcher_.rpc_endpoint().on_request(from, bytes); break;
    case rpc::ItemKind::kAnswer: dispatcher_.rpc_endpoint().on_answer(from, bytes); break;
    case rpc::ItemKind::kBootstrap: bootstrapper_.on_peer_stage(from, bytes); break;
    case rpc::ItemKind::kStateDigest: replicas_.on_state_digest(from, item.group, bytes); break;
    case rpc::ItemKind::kHeartbeat:
      // A node that is joining the cluster knows no peers yet. Add the sender as a peer, so that
      // the sender receives this node's heartbeats.
      if (const Group* const meta = group(GroupId(0)); meta != nullptr &&
                                                       meta->raft().config().voters.empty() &&
                                                       peers_.all().size() < limits::kNodesMax) {
        (void)peers_.add(from);
      }
      if (peers_.on_heartbeat(from, bytes, bootstrapper_.has_seen_election())) {
        replicas_.on_peer_changed(from);
      }
      break;
    case rpc::ItemKind::kTiming:
      if (peers_.on_timing(from, bytes)) {
        replicas_.for_each([this](Group& replica) { replicas_.update_timeouts(replica); });
      }
      break;
    case rpc::ItemKind::kCache:
      if (!cache_protocol_.on_message(from, bytes)) {
        ++context_.counters.messages_bad;
      }
      break;
    case rpc::ItemKind::kRemoved:
      peers_.on_removed();
      // This node was removed. Idle groups exchange no messages and would not notice, so wake them.
      replicas_.on_peer_changed(from);
      break;
    default: ++context_.counters.messages_bad; break;
  }
}

void Node::on_link_state_change(NodeId peer, bool up) {
  context_.now = context_.clock.now();
  // A leader checks its clock against those of its peers before it timestamps log entries. So send
  // a heartbeat, which carries this node's time, before any Raft message such as a vote.
  if (up && failure().ok() && peers_.contains(peer)) {
    peers_.send_ordered_heartbeat(peer, bootstrapper_.has_seen_election());
    scheduler_.schedule();
  }
  dispatcher_.on_link(peer, up);
  peers_.set_link(peer, up);
  replicas_.on_link(peer, up);
  if (!up) {
    // Idle groups send no Raft heartbeats, and rely on the node to report a lost peer. Wake them
    // now, without waiting for the peer's heartbeat timeout.
    replicas_.on_peer_changed(peer);
  }
}

void Node::set_peer(NodeId peer, const std::string& address) {
  if (peers_.add(peer) && !peers_.is_connected(peer)) {
    replicas_.on_link(peer, false);
  }
  net_.set_peer(peer, address);
}

void Node::remove_peer(NodeId peer) {
  if (peers_.remove(peer)) {
    dispatcher_.rpc_endpoint().remove_peer(peer);
    net_.remove_peer(peer);
    // Wake the idle groups that depend on this peer. No heartbeat timeout will do so, because a
    // removed peer is no longer monitored.
    replicas_.on_peer_changed(peer);
  }
}

void Node::on_group_count_changed() {
  replicas_.reserve_slots(identity().groups);
  listeners_.notify_group_count_changed();
  // This node has just learned how many groups the cluster has, so the waiting requests may have
  // been routed to the wrong group. Rejecting them is safe, because they have not been sent yet.
  dispatcher_.fail_waiting(Status(
      Code::kUnavailable, "this node has just learned the cluster's number of groups; retry"));
}

// ---- local reads --------------------------------------------------------------------------------

state::LocalReadView Node::peek(GroupId id, state::ServiceId service) {
  const Group* const local_group = group(state::raft_group_of(id));
  if (local_group == nullptr || !failure().ok()) {
    return state::LocalReadView{};
  }
  const GroupState* const replica =
      state::is_volatile(id) ? local_group->volatile_state() : &local_group->state();
  return replica == nullptr ? state::LocalReadView{} : replica->peek(service);
}

state::LocalReadView Node::read_if_leader(GroupId id, state::ServiceId service) {
  if (state::is_volatile(id)) {
    return peek(id, service);
  }
  const Group* const local_group = group(id);
  if (local_group == nullptr || !local_group->is_leader()) {
    return state::LocalReadView{};
  }
  return read_local(id, service, {state::Consistency::kEventual, {}});
}

GroupId Node::group_of_slot(uint16_t slot) const {
  ASSERT(slot < kSlots && identity().groups > 0);
  return GroupId(1 + partition_of_slot(slot, identity().groups));
}

}  // namespace quorate::node
