// SPDX-License-Identifier: Apache-2.0
#include "node/replica/group.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/mutant.h"
#include "node/storage/storage.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// A group may postpone applying committed entries, so that it can replicate new entries first. This
// is the longest delay, in iterations of the event loop. A follower needs one iteration to write
// new entries and another to acknowledge them.
constexpr int kApplyDeferralsMax = 2;

// An active group gets a tick at least this often, even if Raft needs none, because ticks also time
// out proposals and detect clock changes.
constexpr Duration kTickIntervalMax = Duration::millis(50);

// A fixed cost in bytes that is added to each entry's size when it is counted against
// Options::apply_step_bytes. It limits how many tiny entries are applied at once.
constexpr size_t kEntryOverheadBytes = 512;

// Only this much of a payload is prefetched. For a longer payload, the cache miss matters little
// compared with the work of applying it.
constexpr size_t kPayloadPrefetchBytes = 128;

// Returns the command at this position of the entry's batch, or an empty command if there is none.
state::BatchCommand command_at(const raft::Entry& entry, uint32_t position) {
  state::BatchReader reader(entry.payload.view());
  state::BatchCommand command;
  for (uint32_t at = 0; reader.next(command); ++at) {
    if (at == position) {
      return command;
    }
  }
  return {};
}

// GroupMachine fails with kPreconditionFailed only if the format level is too high.
std::string halt_message(const Status& failure) {
  if (failure.code() == Code::kPreconditionFailed) {
    return failure.message() + "; start the node with the release that the other nodes run";
  }
  return failure.message();
}

}  // namespace

Group::Group(GroupId id, uint64_t replica_serial, const raft::Options& options,
             InitialReplicaState state, Dependencies dependencies)
    : context_(dependencies.log.context),
      delegate_(dependencies.delegate),
      scheduler_(dependencies.scheduler),
      storage_(dependencies.log.storage),
      rerouter_(dependencies.rerouter),
      log_(id, replica_serial, options, std::move(state.log), dependencies.log),
      state_(id, context_, std::move(state.machine), {log_.raft().applied(), state.stamp}),
      crash_guard_(id, context_, log_.raft().last_index()),
      cache_gate_(dependencies.make_gate(*this)),
      expiry_(state_),
      read_path_(context_, rerouter_, {*this, log_, state_, *cache_gate_}),
      entry_log_(context_, dependencies.peers, *this, log_, state_),
      write_path_(context_, rerouter_,
                  {*this, log_, entry_log_, state_, *cache_gate_, expiry_, read_path_}),
      divergence_check_(log_.commit()),
      snapshot_taker_({context_, storage_, *this, log_, state_}, snapshot_sender_),
      snapshot_sender_({context_, storage_, *this, log_, state_}, snapshot_taker_),
      snapshot_installer_({context_, storage_, *this, log_, state_}, snapshot_taker_, *this) {
  state_.time_slicer().set_watermark(crash_guard_.watermark());
}

// A long command may be paused halfway. Abort it first, because it holds references to its log
// entry and to the SpeculativeExecutor, which are destroyed with the group's members.
Group::~Group() { write_path_.abort(); }

// ---- inputs -------------------------------------------------------------------------------------

void Group::step(raft::Message&& message, Instant now) {
  log_.raft().step(std::move(message), now);
  if (raft().has_diverged()) {
    return delegate_.on_diverged(*this);
  }
  after_step();
}

void Group::step_from(NodeId from, raft::Message message, Instant now) {
  message.from = from;
  message.to = context_.options.id;
  step(std::move(message), now);
}

void Group::step(const raft::SingleAppend& append, NodeId from, Instant now) {
  // Try the fast path first. If it does not apply, pass the append to Raft as an ordinary message.
  if (!log_.try_accept_single(append, from, now)) {
    return step_from(from, raft::to_message(append), now);
  }
  if (applied() < log_.commit() || !is_receiving_ticks()) {
    mark_dirty();
  }
}

void Group::step(const raft::AppendAck& ack, NodeId from, Instant now) {
  if (!log_.raft().try_handle_ack(ack, from, now)) {
    return step_from(from, raft::to_message(ack), now);
  }
  after_step();
}

void Group::on_persisted(const raft::PersistPoint& point,
                         std::span<const raft::Message> after_persist, Instant now) {
  ASSERT(storage_.failure().ok(), "a node must acknowledge nothing after a disk error");
  log_.on_persisted(point, after_persist, now);
  after_step();
}

// Called after Raft has handled a message. Schedules process_pending() if Raft has output to
// process (a Ready). If the group was idle and gets no ticks, process_pending() is scheduled even
// without output, because the message may have made the group active.
void Group::after_step() {
  if (raft().has_ready() || !is_receiving_ticks()) {
    mark_dirty();
  }
}

void Group::query(WaitingRead read, state::ReadMode mode) {
  // A request to stop a running script is handled at once. In the read queue, it would wait for the
  // very script that it is meant to stop.
  if (read.body == state::kStopSpeculationQuery && read.caching_node.none()) {
    return read.done(Status(), write_path_.stop_speculation(), state_.origin());
  }
  if (read.body.starts_with(state::kReplicationQuery) && read.caching_node.none()) {
    Reader reader(std::string_view(read.body).substr(state::kReplicationQuery.size()));
    return read.done(Status(), describe_replication(reader.id<Index>()), state_.origin());
  }
  if (const std::optional<TimedOutRequest> timed_out =
          decode_timeout_query(read.body, context_.now)) {
    std::string answer;
    state::encode_status(timeout_affects_readiness(*timed_out)
                             ? Status()
                             : Status(Code::kNotFound, "the timeout does not count"),
                         answer);
    return read.done(Status(), answer, state_.origin());
  }
  read_path_.add(std::move(read), mode);
}

// The meta group is exempt, because a node needs its copy of the catalog until it exits.
bool Group::is_filled_member() const {
  is_filling_ = is_filling_ && (raft().is_suspect() || applied() < raft().commit());
  return id().none() || MUTANT(waiters_trust_any_replica) ||
         (!is_filling_ && placement_ != Placement::kRemoved &&
          raft::is_member(raft().config(), context_.options.id));
}

void Group::set_placement(Placement placement) {
  if (std::exchange(placement_, placement) != placement) {
    delegate_.on_group_changed(*this);
  }
}

// The changes of a partly applied entry must not be reported under the index of an earlier one. So
// they wait until a time slice ends between two entries, as every second one does.
state::GroupChanges Group::take_changes() {
  if (is_filling_) {
    (void)is_filled_member();  // under load, the replica is current only at this moment
  }
  if (!state_.is_between_entries()) {
    return {.services = state::GroupChanges::bit_of(state::ServiceId::kNode)};
  }
  return state_.machine().take_changes();
}

// A deposed leader may have another entry at this index, but cannot have committed it.
std::string Group::describe_replication(Index index) const {
  const bool is_committed = is_leader() && index <= log_.commit();
  const auto has_entry = [&](const raft::PeerView& peer) {
    return is_committed && peer.match >= index;
  };
  std::string answer;
  state::encode_status(Status(), answer);
  Writer writer(answer);
  writer.varint(static_cast<uint64_t>(std::ranges::count_if(raft().peers(), has_entry)));
  writer.boolean(is_committed && index <= raft().persisted());
  return answer;
}

// A change of leader explains a failure, and the new leader may well be serving.
bool Group::timeout_affects_readiness(const TimedOutRequest& request) const {
  if (raft().leader().none() || role_changed_at_ > request.started_at) {
    return false;
  }
  const Instant now = context_.clock.now();
  return !request.may_be_self_inflicted ||
         (!read_path_.backlog_times().is_heavy(request.user, now) &&
          (!is_leader() || write_path_.is_saturated_by_others(request.user, now)));
}

Status Group::propose_config(const raft::ConfigChange& change) {
  const Instant now = context_.clock.now();
  const Result<Index> proposed =
      log_.raft().propose_config(change, state_.timestamp_for_new_entry(now), now);
  mark_dirty();
  return proposed;
}

Status Group::transfer_leadership(NodeId target, bool is_stopping) {
  const Result<bool> is_ready = cache_gate_->prepare_transfer(target, is_stopping);
  if (is_ready.ok() && *is_ready) {
    return transfer_without_flush(target);
  }
  mark_dirty();
  return is_ready.status();
}

Status Group::transfer_without_flush(NodeId target) {
  const Status status = log_.raft().transfer_leadership(target, context_.clock.now());
  mark_dirty();
  return status;
}

void Group::wake(Instant now) {
  log_.raft().wake(now);
  mark_dirty();
}

void Group::request_snapshot() {
  snapshot_taker_.request();
  mark_dirty();
}

bool Group::start_snapshot() {
  if (state_.is_usable()) {
    snapshot_taker_.start();
  }
  return snapshot_taker_.is_busy();
}

void Group::retry_blocked_writes() {
  if (cache_gate_->take_blocked_flag()) {
    mark_dirty();
  }
}

void Group::on_link(NodeId peer, bool up, Instant now) {
  log_.raft().on_link(peer, up, now);
  if (!up) {
    snapshot_sender_.drop(peer);
  }
  if (raft().has_ready()) {
    mark_dirty();
  }
}

void Group::fail_pending_requests() {
  if (volatile_replica_ != nullptr) {
    volatile_replica_->fail_requests();
  }
  write_path_.fail_all();
  expiry_.refuse_heartbeats();
  for (WaitingRead& read : read_path_.take_all()) {
    read.done(Status(Code::kUnavailable, "the replica was shut down"), {}, state_.origin());
  }
}

// ---- time ---------------------------------------------------------------------------------------

void Group::tick(Instant now) {
  ticked_at_ = now;
  if (raft().deadline() <= now) {
    log_.raft().tick(now);
    mark_dirty();
  }
  if (read_path_.pending() != 0) {
    read_path_.tick(now);
  }
  write_path_.tick(now);
  retry_blocked_writes();  // a cache lease may have expired
  cache_gate_->tick(now);
  if (volatile_replica_ != nullptr) {
    volatile_replica_->tick(now);
  }
  snapshot_taker_.tick(now);
  if (state_.is_between_entries() && wants_compaction()) {
    state_.machine().compact();
  }
}

Instant Group::next_tick(Instant now) const {
  if (read_path_.pending() != 0 || cache_gate_->is_blocking() || wants_compaction()) {
    return now;
  }
  // The interval is counted from the last tick and not from now. This function is called after each
  // piece of work, so steady traffic would otherwise postpone the tick for ever.
  Instant next = std::min(raft().deadline(), ticked_at_ + kTickIntervalMax);
  if (volatile_replica_ != nullptr) {
    next = std::min(next, volatile_replica_->next_tick(now));
  }
  if (is_leader()) {
    return std::min(next, expiry_.next_check(now, kTickIntervalMax));
  }
  return next;
}

// Returns true if the group needs periodic ticks, because it is active or has background work. For
// example, if a WAL entry is unreadable (bytes_of() returns UINT64_MAX), a tick starts a snapshot,
// which makes that entry unnecessary.
bool Group::wants_ticks() const {
  return !raft().is_quiet() || pending_requests() != 0 ||
         (is_leader() && expiry_.has_next_expiry()) || cache_gate_->is_blocking() ||
         snapshot_taker_.is_requested() || snapshot_taker_.is_behind() ||
         snapshot_taker_.is_queued() || storage_.wal().bytes_of(id()) == UINT64_MAX ||
         wants_compaction() ||
         (volatile_replica_ != nullptr &&
          volatile_replica_->next_tick(context_.now) != Instant::never());
}

bool Group::wants_compaction() const {
  return state_.is_usable() && state_.machine().wants_compaction();
}

// ---- the turn -----------------------------------------------------------------------------------

void Group::process_pending(Instant now) {
  ASSERT(storage_.failure().ok(), "a node must propose nothing after a disk error");
  if (log_.has_reads()) {
    log_.serve_reads(now);
  }
  write_path_.propose_batches(now);
  read_path_.request_read_index(now);
  if (volatile_replica_ != nullptr) {
    process_volatile(now);
  }
  handle_readys(now);
}

void Group::handle_readys(Instant now) {
  while (raft().has_ready()) {
    if (Index commit; log_.raft().take_commit(commit)) {
      log_.raise_commit(commit);  // fast path: only the commit index has changed
      continue;
    }
    log_.raft().take_ready(context_.ready);
    handle_ready(context_.ready, now);
  }
}

void Group::handle_ready(raft::Ready& ready, Instant now) {
  log_.handle_ready(ready);
  for (const raft::ReadIndexResult& read : ready.reads) {
    if (read.ok) {
      crash_guard_.watermark().initialize(std::max(read.index, log_.commit()));
    }
    read_path_.on_read_index(read);
    if (volatile_replica_ != nullptr) {
      volatile_replica_->on_read_index(read);
    }
  }
  if (!ready.log_reads.empty()) {
    log_.add_reads(ready.log_reads);
    mark_dirty();
  }
  for (const raft::SnapshotReadRequest& read : ready.snapshot_reads) {
    snapshot_sender_.serve(read, now);
  }
  for (raft::SnapshotWriteRequest& write : ready.snapshot_writes) {
    snapshot_installer_.store(std::move(write));
  }
  if (ready.role_changed) {
    role_changed_at_ = now;
    expiry_.drop_command();
    cache_gate_->on_leadership_changed(now);
    entry_log_.leave_batching_round();
    if (is_leader()) {
      // Followers report in their responses to heartbeats, which are four intervals apart under
      // load. The rest is a margin.
      entry_log_.flow_control() =
          ApplyLagThrottle(context_.options.raft.heartbeat_interval * 6 + raft().round_trip() * 2);
      expiry_.leases().begin(now);
    } else {
      expiry_.leases().end();
      expiry_.refuse_heartbeats();
    }
  }
  if (ready.role_changed || ready.config_changed) {
    init_completion_watermark(now);
    delegate_.on_group_changed(*this);
  }
}

// An earlier process can only have applied committed entries, but they need not be in this node's
// log. A leader has all of them. A follower starts an empty read to get a read index (see
// handle_ready()).
void Group::init_completion_watermark(Instant now) {
  constexpr Duration kTimeout = Duration::seconds(1);
  if (is_leader()) {
    crash_guard_.watermark().initialize(raft().last_index());
  } else if (crash_guard_.watermark().needs_initialization() && !raft().leader().none()) {
    const auto ignore = [](const Status&, std::string_view, const state::AnswerOrigin&) {};
    read_path_.add({state::ServiceId::kNode, {}, ignore, now, now + kTimeout},
                   {state::Consistency::kFollower, {}});
  }
}

bool Group::has_apply_work(Instant now) const {
  return applied() < log_.commit() || entry_log_.is_batching_round_over() ||
         read_path_.has_granted() || !expiry_.heartbeats().empty() || raft().has_ready() ||
         (is_leader() && write_path_.is_idle() && expiry_.needs_check(now));
}

bool Group::apply_committed(Instant now) {
  ASSERT(storage_.failure().ok(), "a node must apply nothing after a disk error");
  apply_deferrals_ = 0;
  const bool has_more_work = write_path_.end_apply_slice(apply(now), now);
  handle_readys(now);
  return has_more_work;
}

bool Group::try_defer_apply() {
  if (applied() >= log_.commit() || apply_deferrals_ >= kApplyDeferralsMax) {
    return false;
  }
  ++apply_deferrals_;
  return true;
}

GroupView Group::view() const {
  GroupView view;
  view.group = id();
  view.role = raft().role();
  view.term = raft().term();
  view.leader = raft().leader();
  view.commit = log_.commit();
  view.applied = applied();
  view.last_index = raft().last_index();
  view.first_index = raft().first_index();
  view.digest = state_.is_between_entries() ? machine().digest() : 0;
  view.quiet = raft().is_quiet();
  view.has_log_holes = raft().has_holes();
  view.halted = state_.is_halted();
  view.pending_requests = pending_requests();
  view.machine_bytes = machine().memory_bytes();
  view.config = raft().config();
  view.config_index = raft().config_index();
  if (is_leader()) {
    view.peers = raft().peers();
  }
  return view;
}

std::optional<PausedCommand> Group::paused_command() const {
  if (!state_.has_paused_command()) {
    return std::nullopt;
  }
  if (const SpeculativeExecutor* const speculation = write_path_.paused_speculation()) {
    return PausedCommand{state_.paused_since(), speculation->command()};
  }
  const raft::Entry* const entry = log_.find(applied().next());
  ASSERT(entry != nullptr, "the entry of a paused command must stay in memory");
  return PausedCommand{state_.paused_since(), command_at(*entry, state_.next_command())};
}

// ---- applying -----------------------------------------------------------------------------------

// The functions in this section apply committed entries and pass the results to the proposers.

void Group::prefetch(int step) {
  if (step == 0) {
    const auto* const begin = static_cast<const char*>(static_cast<const void*>(this));
    const auto* const end = static_cast<const char*>(static_cast<const void*>(&snapshot_taker_));
    return state::prefetch_address(begin, static_cast<size_t>(end - begin));
  }
  if (step == 1) {
    return raft().prefetch();
  }
  // Each step follows the pointers that the previous step has brought into the CPU cache. So step
  // kFirstApplyPrefetchStep only prefetches the next entry to apply, and later steps read its
  // payload.
  const raft::Entry* const entry = raft().entry_at(applied().next());
  std::string_view payload;
  if (step == kFirstApplyPrefetchStep) {
    state::prefetch_address(entry);
  } else if (entry != nullptr) {
    payload = entry->payload.view();
  }
  if (step == kFirstApplyPrefetchStep + 1) {
    state::prefetch_address(payload.data(), std::min(payload.size(), kPayloadPrefetchBytes));
  }
  if (state_.has_paused_command()) {
    prefetch_hint_ = 0;
  } else {
    prefetch_hint_ = machine().prefetch(step - kFirstApplyPrefetchStep, payload, prefetch_hint_);
  }
}

// Applies committed entries for a limited time. Returns true if entries are left that can be
// applied in the next iteration of the event loop.
bool Group::apply(Instant now) {
  if (!state_.is_usable() || write_path_.paused_speculation() != nullptr) {
    return false;
  }
  const Index applied_before = applied();
  const Instant started_at = context_.clock.now();
  state_.time_slicer().begin(started_at);
  size_t bytes = 0;
  bool has_read_from_disk = false;
  bool has_more = false;
  while (applied() < log_.commit() && !has_more) {
    if (crash_guard_.is_guarded(applied().next()) && crash_guard_.must_wait(applied().next())) {
      has_more = true;
      break;
    }
    const raft::Entry* entry = log_.find(applied().next());
    if (entry == nullptr) {
      has_more = std::exchange(has_read_from_disk, true);  // at most one disk read per call
      entry = has_more ? nullptr : log_.read_for_apply(applied().next(), now);
      if (entry == nullptr) {
        break;
      }
    }
    // Keep the payload alive in `current_entry`: applying the entry runs callbacks that may change
    // the log.
    raft::Entry current_entry = log_.extract_entry(*entry);
    // If applying this entry takes several iterations of the event loop, stop once it is done. That
    // lets waiting reads run, which can only be served between two entries.
    const bool is_resuming = !state_.is_between_entries();
    if (!apply_entry(current_entry)) {
      has_more = !state_.is_between_entries();
      if (has_more) {
        // Keep the entry in memory, because a paused command points into its payload.
        log_.retain_paused_entry(std::move(current_entry));
      }
      break;
    }
    bytes += current_entry.payload.size() + kEntryOverheadBytes;
    has_more =
        applied() < log_.commit() && (is_resuming || bytes >= context_.options.apply_step_bytes ||
                                      !state_.time_slicer().may_continue());
  }
  if (applied() != applied_before || !state_.is_between_entries()) {
    const Instant ended_at = context_.clock.now();
    state_.add_replay_time(ended_at - started_at);
    entry_log_.flow_control().on_apply_slice(started_at, ended_at, has_more);
  }
  if (applied() != applied_before) {
    on_entries_applied(now);
  }
  if (entry_log_.is_batching_round_over()) {
    entry_log_.leave_batching_round();
  }
  if (applied() == log_.commit()) {
    log_.clear_replay_buffer();
  }
  return applied() < log_.commit() && has_more;
}

void Group::on_entries_applied(Instant now) {
  expiry_.on_applied();
  state_.advance_clock(now);
  log_.raft().on_applied(applied());
  cache_gate_->on_applied();
  if (volatile_replica_ != nullptr) {
    volatile_replica_->on_durable_applied();
  }
  retry_blocked_writes();
  // A client in a blocking call on a follower's node wakes up only when that follower applies the
  // entry. So send the commit index at once instead of with the next message.
  if (const uint64_t wake_count = machine().wake_count();
      std::exchange(wake_count_, wake_count) != wake_count) {
    log_.raft().broadcast_commit(now);
  }
}

// Returns true if the whole entry was applied. Returns false if the replica has halted, or if a
// part of the entry is still to be applied.
bool Group::apply_entry(const raft::Entry& entry) {
  ASSERT(entry.index <= log_.commit(), "only committed entries may be applied");
  ASSERT(state_.is_usable());
  const bool is_guarded =
      crash_guard_.is_guarded(entry.index) && entry.kind == raft::EntryKind::kCommand;
  if (is_guarded && state_.is_between_entries() && halt_if_unsafe(entry)) {
    return false;
  }
  const CrashLoopGuard::ApplyScope scope(crash_guard_, entry.index);
  state_.begin_entry(entry);
  state::AnswerSink* const answer_sink = write_path_.begin_entry(entry);
  const Status status =
      is_guarded ? apply_guarded(entry, answer_sink) : state_.apply(entry, answer_sink);
  if (!status.ok()) {
    halt_at_entry(entry, status);
    return false;
  }
  if (applied() != entry.index) {
    crash_guard_.on_pause(entry.index, context_.now);
    return false;
  }
  crash_guard_.on_applied(entry.index);
  ++context_.counters.entries_applied;
  if (entry.kind == raft::EntryKind::kNoop && entry.term == raft().term() && is_leader()) {
    record_emptied_partitions();
  }
  expiry_.on_entry_applied();
  check_divergence();
  if (answer_sink != nullptr) {
    write_path_.end_entry();
  }
  return true;
}

// Applies an entry that may have crashed the node before. The crash guard records which command is
// running, so that another crash can be traced to it. Skipped commands are left out.
// The entry's other commands must still be applied, because clients may already have been told that
// they succeeded.
Status Group::apply_guarded(const raft::Entry& entry, state::AnswerSink* answer_sink) {
  while (!state_.has_paused_command() &&
         crash_guard_.should_skip(entry.index, state_.next_command())) {
    RETURN_IF_ERROR(skip_command(entry));
  }
  crash_guard_.record_applying(entry.index, state_.next_command());
  state_.time_slicer().set_single_stepping(crash_guard_.must_single_step(entry.index));
  const Status status = state_.apply(entry, answer_sink);
  state_.time_slicer().set_single_stepping(false);
  return status;
}

Status Group::skip_command(const raft::Entry& entry) {
  const state::BatchCommand command = command_at(entry, state_.next_command());
  const Result<std::string> saved_file =
      context_.options.save_command({id(), entry.index, state_.next_command()}, command);
  if (!saved_file.ok()) {
    return Status(Code::kUnavailable,
                  "cannot save the command before skipping it: " + saved_file.status().message());
  }
  state_.skip_command();
  snapshot_taker_.request();  // a replica that lacks this entry can only get a snapshot
  return Status::success();
}

Status Group::check_never_completed(const CommandId& command) const {
  const auto make_error = [](const char* reason) {
    return Status(Code::kPreconditionFailed, reason);
  };
  if (!crash_guard_.watermark().is_known()) {
    return make_error(
        "may have completed the command before it was killed or lost power, or before its data "
        "was deleted or copied");
  }
  if (applied() >= command.index ||
      crash_guard_.watermark().may_have_completed({command.index.value(), command.position})) {
    return make_error("may have completed the command earlier");
  }
  if (raft().config_index() > command.index) {
    return make_error(
        "cannot rule out that a former member of the group has completed the command");
  }
  return Status::success();
}

bool Group::halt_if_unsafe(const raft::Entry& entry) {
  ASSERT(state_.is_between_entries(), "a retry needs a state without part of the entry");
  const std::optional<CommandId> skip = crash_guard_.unconfirmed_skip(entry.index);
  if (skip.has_value()) {
    halt(str_format("command {} is not skipped until all replicas have agreed", skip->text()));
  } else if (crash_guard_.must_halt(entry.index)) {
    halt(str_format("the node crashed {} times while it applied {}",
                    crash_guard_.crash_record().crashes,
                    save_halting_command(entry, crash_guard_.suspect_command().value())));
  } else {
    return false;
  }
  crash_guard_.on_halt(context_.now, skip);
  return true;
}

void Group::halt_at_entry(const raft::Entry& entry, const Status& failure) {
  if (failure.code() != Code::kCorrupted) {
    return halt(str_format("entry {}: {}", entry.index, halt_message(failure)));
  }
  const CommandId command{id(), entry.index, state_.next_command()};
  halt(str_format("{}, so the node cannot apply {}", failure.message(),
                  save_halting_command(entry, command)));
  crash_guard_.on_undecodable(context_.now, command);
}

void Group::halt_at_snapshot(Index index, const Status& failure) {
  halt(str_format("snapshot {}: {}", index, halt_message(failure)));
}

std::string Group::save_halting_command(const raft::Entry& entry, const CommandId& command_id) {
  const state::BatchCommand command = command_at(entry, command_id.position);
  std::string text = "command " + command_id.text();
  if (context_.options.name_of_command != nullptr) {
    text += " (" + context_.options.name_of_command(command) + ")";
  }
  const Result<std::string> saved_file = context_.options.save_command(command_id, command);
  if (saved_file.ok()) {
    text += str_format("; the command is saved in the file {} in the data directory", *saved_file);
  } else {
    text += "; cannot save the command: " + saved_file.status().message();
  }
  if (const Status status = check_never_completed(command_id); !status.ok()) {
    return str_format("{}. It cannot be skipped, because this node {}", text, status.message());
  }
  return str_format("{}. Its skip file is named {}", text, SkippedCommand::file_name(command_id));
}

// Resumes a replica that halted because an entry crashed the node repeatedly. This is safe: the
// replica halted before it began to apply that entry, so its state is intact.
bool Group::retry_after_crashes(Instant now) {
  if (!crash_guard_.begin_retry(now)) {
    return false;
  }
  state_.set_halted(false);
  log_.raft().enable_campaigning();
  wake(now);
  return true;
}

// Stops this replica because it cannot apply an entry or a snapshot. Skipping that data would make
// its state differ from the other replicas' for ever.
void Group::halt(const std::string& reason) {
  abort_long_command();
  state_.set_halted(true);
  crash_guard_.cancel_retry();
  ++context_.counters.halts;
  write_path_.proposals().end_apply();
  log_.raft().disable_campaigning(context_.clock.now());
  for (WaitingRead& read : read_path_.take_all_to_forward()) {
    rerouter_.forward_read(id(), std::move(read));
  }
  delegate_.on_halted(id(), reason);
}

// ---- the volatile group -------------------------------------------------------------------------

VolatileReplica* Group::volatile_replica() {
  if (!is_leader() || !state_.is_usable() || !context_.options.volatile_rules.has_value()) {
    return nullptr;
  }
  if (volatile_replica_ == nullptr) {
    volatile_replica_ = std::make_unique<VolatileReplica>(
        context_, rerouter_, VolatileReplica::Dependencies{*this, log_, state_, *cache_gate_},
        used_volatile_revision_);
  }
  return volatile_replica_->is_current() ? volatile_replica_.get() : nullptr;
}

void Group::process_volatile(Instant now) {
  if (!volatile_replica_->is_current()) {
    used_volatile_revision_ = volatile_replica_->last_revision();
    std::exchange(volatile_replica_, nullptr)->reroute_requests();
    scheduler_.note_volatile_changed(*this, state::GroupChanges::all());
  } else if (volatile_replica_->process_pending(now)) {
    scheduler_.note_volatile_changed(*this, volatile_replica_->take_changes());
  }
}

meta::GroupLoad Group::take_load(Duration elapsed) {
  const auto millis = static_cast<uint64_t>(std::max<int64_t>(elapsed.millis(), 1));
  const auto per_second = [millis](uint64_t count) {
    return (count * 1'000 + millis / 2) / millis;
  };
  const uint64_t volatile_count =
      volatile_replica_ == nullptr ? 0 : volatile_replica_->take_request_count();
  return {.writes = per_second(write_path_.take_command_count()),
          .reads = per_second(read_path_.take_read_count() + volatile_count)};
}

size_t Group::count_volatile_partitions() const {
  const std::optional<state::VolatileRules>& rules = context_.options.volatile_rules;
  const state::AnyMachine* const durable = rules ? machine().service(rules->service) : nullptr;
  return durable == nullptr ? 0 : rules->count_partitions(*durable);
}

void Group::record_emptied_partitions() {
  if (const size_t count = count_volatile_partitions(); count > 0) {
    context_.counters.volatile_partitions_emptied += count;
    context_.emptied_groups.insert(id());
  }
}

// ---- a snapshot replaces the machine ------------------------------------------------------------

void Group::abort_long_command() {
  write_path_.abort();
  crash_guard_.stop_recording();
  log_.clear_replay_buffer();
}

void Group::on_restored(const raft::SnapshotMeta& meta, Stamp stamp, const Status& restore_status) {
  const Instant now = context_.clock.now();
  state_.set_applied_position({meta.index, stamp}, now);
  crash_guard_.on_applied(meta.index);
  state_.reset_replay_time();
  expiry_.on_restored();
  log_.raise_commit(meta.index);
  write_path_.proposals().on_snapshot_restored(meta.index);
  storage_.wal().compact(id(), meta.index, meta.term);
  storage_.retention().forget(id());
  log_.raft().on_snapshot_installed(meta, now);
  if (restore_status.ok()) {
    ++context_.counters.snapshots_installed;
  } else {
    halt_at_snapshot(meta.index, restore_status);
  }
  scheduler_.note_restored(*this);
}

// ---- followers compare their machines with the leader's -----------------------------------------

std::optional<StateDigest> Group::take_state_digest() {
  if (!is_leader() || !state_.is_usable() || !state_.is_between_entries() ||
      !divergence_check_.is_due(applied())) {
    return std::nullopt;
  }
  return StateDigest{raft().term(), raft().last_index(), applied(), machine().digest()};
}

void Group::on_state_digest(const StateDigest& digest, NodeId from) {
  if (is_leader() || digest.term != raft().term() || raft().leader() != from) {
    return;
  }
  init_completion_watermark(context_.now);  // in case the first attempt has failed
  if (!divergence_check_.expect(digest)) {
    return delegate_.on_diverged(*this);
  }
  check_divergence();
}

void Group::check_divergence() {
  if (!divergence_check_.waits_for(applied()) || !state_.is_usable() ||
      !state_.is_between_entries()) {
    return;
  }
  switch (divergence_check_.compare(machine().digest())) {
    case DivergenceCheck::Verdict::kEqual: break;
    case DivergenceCheck::Verdict::kDifferentHistory: delegate_.on_diverged(*this); break;
    case DivergenceCheck::Verdict::kMismatch: ++context_.counters.checksum_mismatches; break;
  }
}

// ---- DivergenceCheck ----------------------------------------------------------------------------

std::string encode(const StateDigest& digest) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(digest.term);
  writer.id(digest.last_index);
  writer.id(digest.applied);
  writer.u64(digest.digest);
  return bytes;
}

bool decode(std::string_view bytes, StateDigest& digest) {
  Reader reader(bytes);
  digest.term = reader.id<Term>();
  digest.last_index = reader.id<Index>();
  digest.applied = reader.id<Index>();
  digest.digest = reader.u64();
  return reader.done() && !digest.applied.none();
}

bool DivergenceCheck::is_due(Index applied) {
  if (applied.none() || (applied == last_digest_index_ && resends_left_ == 0)) {
    return false;
  }
  if (applied == last_digest_index_) {
    --resends_left_;
  }
  last_digest_index_ = applied;
  return true;
}

bool DivergenceCheck::expect(const StateDigest& digest) {
  expected_ = digest;
  return digest.last_index >= recovered_commit_;
}

DivergenceCheck::Verdict DivergenceCheck::compare(uint64_t digest) {
  ASSERT(!expected_.applied.none());
  const bool is_equal = digest == expected_.digest;
  expected_ = {};
  if (is_equal) {
    has_matched_ = true;
    return Verdict::kEqual;
  }
  return has_matched_ ? Verdict::kMismatch : Verdict::kDifferentHistory;
}

}  // namespace quorate::node
