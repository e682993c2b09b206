// SPDX-License-Identifier: Apache-2.0
#include "node/replica/group.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "node/storage/storage.h"

namespace quorate::node {
namespace {

// A group may postpone applying committed entries, so that it can replicate new entries first. This
// is the longest delay, in iterations of the event loop. A follower needs one iteration to write
// new entries and another to acknowledge them.
constexpr int kSettleWaitsMax = 2;

// An active group gets a tick at least this often, even if Raft needs none, because ticks also time
// out proposals and detect clock changes.
constexpr Duration kTickEvery = Duration::millis(50);

// A fixed cost in bytes that is added to each entry's size when it is counted against
// Options::apply_step_bytes. It limits how many tiny entries are applied at once.
constexpr size_t kEntryCost = 512;

// Only this much of a payload is prefetched. For a longer payload, the cache miss matters little
// compared with the work of applying it.
constexpr size_t kPayloadAheadBytes = 128;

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

}  // namespace

Group::Group(GroupId id, uint64_t birth, const raft::Options& options, InitialReplicaState state,
             Dependencies wiring)
    : context_(wiring.log.context),
      owner_(wiring.owner),
      turns_(wiring.turns),
      storage_(wiring.log.storage),
      router_(wiring.router),
      log_(id, birth, options, std::move(state.log), wiring.log),
      state_(id, context_, std::move(state.machine), {log_.raft().applied(), state.stamp}),
      guard_(id, context_, log_.raft().last_index()),
      gate_(wiring.make_gate(*this)),
      expiry_(state_),
      queries_(context_, router_, {*this, log_, state_, *gate_}),
      writes_(context_, wiring.peers, router_, {*this, log_, state_, *gate_, queries_}),
      state_check_(log_.commit()),
      taker_({context_, storage_, *this, log_, state_}, sender_),
      sender_({context_, storage_, *this, log_, state_}, taker_),
      installer_({context_, storage_, *this, log_, state_}, taker_, *this) {
  state_.slices().report_to(guard_.mark());
}

// A long command may be paused halfway. Abort it first, because it holds references to its log
// entry and to the SpeculativeExecutor, which are destroyed with the group's members.
Group::~Group() { state_.stop(); }

// ---- inputs -------------------------------------------------------------------------------------

void Group::step(raft::Message&& message, Instant now) {
  log_.raft().step(std::move(message), now);
  if (raft().diverged()) {
    return owner_.on_diverged(*this);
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
  if (!log_.accept(append, from, now)) {
    return step_from(from, raft::to_message(append), now);
  }
  if (applied() < log_.commit() || !gets_ticks()) {
    mark_dirty();
  }
}

void Group::step(const raft::AppendAck& answer, NodeId from, Instant now) {
  if (!log_.raft().acknowledged(answer, from, now)) {
    return step_from(from, raft::to_message(answer), now);
  }
  after_step();
}

void Group::on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after,
                         Instant now) {
  ASSERT(storage_.failure().ok(), "a node must acknowledge nothing after a disk error");
  log_.on_persisted(point, after, now);
  after_step();
}

// Called after Raft has handled a message. Schedules work() if Raft has output to process (a
// Ready). If the group was idle and gets no ticks, work() is scheduled even without output, because
// the message may have made the group active.
void Group::after_step() {
  if (raft().has_ready() || !gets_ticks()) {
    mark_dirty();
  }
}

void Group::query(WaitingRead read, state::ReadMode mode) {
  // A request to stop a running script is handled at once. In the read queue, it would wait for the
  // very script that it is meant to stop.
  if (read.body == state::kStopSpeculationQuery && read.keeper.none()) {
    const bool was_running =
        writes_.speculation() != nullptr && writes_.speculation()->stop_command();
    std::string answer;
    state::encode_status(
        was_running ? Status() : Status(Code::kNotFound, "no speculative command is running"),
        answer);
    return read.done(Status(), answer, state_.origin());
  }
  if (const std::optional<TimedOutRequest> late = decode_timeout_query(read.body, context_.now)) {
    std::string answer;
    state::encode_status(
        counts_timeout(*late) ? Status() : Status(Code::kNotFound, "the timeout does not count"),
        answer);
    return read.done(Status(), answer, state_.origin());
  }
  queries_.add(std::move(read), mode);
}

// A change of leader explains a failure, and the new leader may well be serving.
bool Group::counts_timeout(const TimedOutRequest& request) const {
  if (raft().leader().none() || role_changed_at_ > request.begun) {
    return false;
  }
  const Instant now = context_.clock.now();
  return !request.may_be_self_inflicted ||
         (!queries_.backlog_times().is_heavy(request.user, now) &&
          (!leads() || writes_.is_saturated_by_others(request.user, now)));
}

void Group::heartbeat(WaitingRead beat) {
  ASSERT(leads());
  // The heartbeat counts even if it times out behind a long command, because its client is alive.
  expiry_.record_heartbeat(beat, context_.clock.now());
  if (expiry_.must_heartbeats_wait()) {
    return expiry_.keep(std::move(beat));
  }
  query(std::move(beat), {});
}

Status Group::propose_config(const raft::ConfigChange& change) {
  const Instant now = context_.clock.now();
  const Result<Index> proposed = log_.raft().propose_config(change, state_.leader_time(now), now);
  mark_dirty();
  return proposed;
}

Status Group::transfer(NodeId target) {
  const Result<bool> is_ready = gate_->prepare_transfer(target, context_.clock.now());
  if (is_ready.ok() && *is_ready) {
    return transfer_at_once(target);
  }
  mark_dirty();
  return is_ready.status();
}

Status Group::transfer_at_once(NodeId target) {
  gate_->on_transfer();
  const Status status = log_.raft().transfer_leadership(target, context_.clock.now());
  mark_dirty();
  return status;
}

void Group::wake(Instant now) {
  log_.raft().wake(now);
  mark_dirty();
}

void Group::request_snapshot() {
  taker_.request();
  mark_dirty();
}

bool Group::start_snapshot() {
  if (state_.is_whole()) {
    taker_.start();
  }
  return taker_.busy();
}

void Group::go_on() {
  if (gate_->take_waiting()) {
    mark_dirty();
  }
}

void Group::on_link(NodeId peer, bool up, Instant now) {
  log_.raft().on_link(peer, up, now);
  if (!up) {
    sender_.drop(peer);
  }
  if (raft().has_ready()) {
    mark_dirty();
  }
}

void Group::abandon() {
  writes_.proposals().abandon();
  expiry_.refuse_heartbeats();
  for (WaitingRead& read : queries_.take_all()) {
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
  if (queries_.pending() != 0) {
    queries_.tick(now);
  }
  if (writes_.pending() != 0) {
    writes_.sweep(now);
  }
  if (writes_.is_throttled()) {
    mark_dirty();
  }
  go_on();  // a cache lease may have expired
  gate_->tick(now);
  if (!expiry_.heartbeats().empty() && expiry_.heartbeats().front().deadline <= now) {
    expiry_.refuse_heartbeats();
  }
  expiry_.leases().listen(now);
  if (leads() && expiry_.is_due(now)) {
    mark_dirty();
  }
  taker_.tick(now);
  if (state_.is_between_entries() && wants_compaction()) {
    state_.machine().compact();
  }
}

Instant Group::next_tick(Instant now) const {
  if (queries_.pending() != 0 || gate_->is_blocking() || wants_compaction()) {
    return now;
  }
  // The interval is counted from the last tick and not from now. This function is called after each
  // piece of work, so steady traffic would otherwise postpone the tick for ever.
  const Instant next = std::min(raft().deadline(), ticked_at_ + kTickEvery);
  if (leads()) {
    return std::min(next, expiry_.next_check(now, kTickEvery));
  }
  return next;
}

// Returns true if the group needs periodic ticks, because it is active or has background work. For
// example, if a WAL entry is unreadable (bytes_of() returns UINT64_MAX), a tick starts a snapshot,
// which makes that entry unnecessary.
bool Group::wants_ticks() const {
  return !raft().quiet() || pending() != 0 || (leads() && expiry_.has_next()) ||
         gate_->wants_ticks() || taker_.is_requested() || taker_.is_behind() ||
         storage_.wal().bytes_of(id()) == UINT64_MAX || wants_compaction();
}

bool Group::wants_compaction() const {
  return state_.is_whole() && state_.machine().wants_compaction();
}

// ---- the turn -----------------------------------------------------------------------------------

void Group::work(Instant now) {
  ASSERT(storage_.failure().ok(), "a node must propose nothing after a disk error");
  if (log_.has_reads()) {
    log_.answer_reads(now);
  }
  writes_.propose_batches(expiry_, now);
  queries_.ask_round(now);
  handle_readys(now);
}

void Group::handle_readys(Instant now) {
  while (raft().has_ready()) {
    if (Index commit; log_.raft().take_commit(commit)) {
      log_.raise_commit(commit);  // fast path: only the commit index has changed
      continue;
    }
    log_.raft().take_ready(context_.ready);
    handle(context_.ready, now);
  }
}

void Group::handle(raft::Ready& ready, Instant now) {
  log_.carry_out(ready);
  for (const raft::ReadIndexResult& read : ready.reads) {
    if (read.ok) {
      guard_.mark().learn(std::max(read.index, log_.commit()));
    }
    queries_.on_round(read);
  }
  if (!ready.log_reads.empty()) {
    log_.add_reads(ready.log_reads);
    mark_dirty();
  }
  for (const raft::SnapshotReadRequest& read : ready.snapshot_reads) {
    sender_.serve(read, now);
  }
  for (raft::SnapshotWriteRequest& write : ready.snapshot_writes) {
    installer_.store(std::move(write));
  }
  if (ready.role_changed) {
    role_changed_at_ = now;
    expiry_.drop_command();
    gate_->restart(now);
    writes_.leave_round();
    if (leads()) {
      // Followers report in their responses to heartbeats, which are four intervals apart under
      // load. The rest is a margin.
      writes_.flow_control() =
          ApplyLagThrottle(context_.options.raft.heartbeat_interval * 6 + raft().round_trip() * 2);
      expiry_.leases().begin(now);
    } else {
      expiry_.leases().end();
      expiry_.refuse_heartbeats();
    }
  }
  if (ready.role_changed || ready.config_changed) {
    learn_completion_mark(now);
    owner_.on_group_changed(*this);
  }
}

// An earlier process can only have applied committed entries, but they need not be in this node's
// log. A leader has all of them. A follower starts an empty read to get a read index (see
// handle()).
void Group::learn_completion_mark(Instant now) {
  constexpr Duration kTimeout = Duration::seconds(1);
  if (leads()) {
    guard_.mark().learn(raft().last_index());
  } else if (guard_.mark().wants_to_learn() && !raft().leader().none()) {
    const auto ignore = [](const Status&, std::string_view, const state::AnswerOrigin&) {};
    queries_.add({state::ServiceId::kNode, {}, ignore, now, now + kTimeout},
                 {state::Consistency::kFollower, {}});
  }
}

bool Group::wants_settle(Instant now) const {
  return applied() < log_.commit() || writes_.is_round_over() || queries_.has_granted() ||
         !expiry_.heartbeats().empty() || raft().has_ready() ||
         (leads() && writes_.speculation() == nullptr && expiry_.wants_check(now));
}

bool Group::apply_committed(Instant now) {
  ASSERT(storage_.failure().ok(), "a node must apply nothing after a disk error");
  settle_waits_ = 0;
  const bool has_entries = apply(now);
  writes_.end_slice(has_entries, now);
  const bool has_reads = queries_.serve_granted();
  // Process the waiting client heartbeats first, so that the next expiry command does not expire
  // the leases that they renew.
  if (!expiry_.heartbeats().empty() && !expiry_.must_heartbeats_wait() && leads()) {
    for (WaitingRead& beat : expiry_.take_heartbeats()) {
      heartbeat(std::move(beat));
    }
  }
  writes_.propose_due(expiry_, now);
  handle_readys(now);
  return has_entries || has_reads || writes_.may_begin_speculation(expiry_);
}

bool Group::may_settle_later() {
  if (applied() >= log_.commit() || settle_waits_ >= kSettleWaitsMax) {
    return false;
  }
  ++settle_waits_;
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
  view.last = raft().last_index();
  view.first = raft().first_index();
  view.digest = state_.is_between_entries() ? machine().digest() : 0;
  view.quiet = raft().quiet();
  view.holes = raft().has_holes();
  view.halted = state_.is_halted();
  view.pending = pending();
  view.machine_bytes = machine().memory_bytes();
  view.config = raft().config();
  view.config_index = raft().config_index();
  if (leads()) {
    view.peers = raft().peers();
  }
  return view;
}

std::optional<PausedCommand> Group::paused_command() const {
  if (!state_.is_occupied()) {
    return std::nullopt;
  }
  const SpeculativeExecutor* const speculation = writes_.speculation();
  if (speculation != nullptr && !speculation->is_over()) {
    return PausedCommand{state_.occupied_since(), speculation->command()};
  }
  const raft::Entry* const entry = log_.find(applied().next());
  ASSERT(entry != nullptr, "the entry of a paused command must stay in memory");
  return PausedCommand{state_.occupied_since(), command_at(*entry, state_.next_command())};
}

// ---- applying -----------------------------------------------------------------------------------

// The functions in this section apply committed entries and pass the results to the proposers.

void Group::fetch_ahead(int step) {
  if (step == 0) {
    const auto* const begin = static_cast<const char*>(static_cast<const void*>(this));
    const auto* const end = static_cast<const char*>(static_cast<const void*>(&taker_));
    return state::fetch_ahead(begin, static_cast<size_t>(end - begin));
  }
  if (step == 1) {
    return raft().prefetch();
  }
  // Each step follows the pointers that the previous step has brought into the CPU cache. So step
  // kFetchToApply only prefetches the next entry to apply, and later steps read its payload.
  const raft::Entry* const entry = raft().entry_at(applied().next());
  std::string_view payload;
  if (step == kFetchToApply) {
    state::fetch_ahead(entry);
  } else if (entry != nullptr) {
    payload = entry->payload.view();
  }
  if (step == kFetchToApply + 1) {
    state::fetch_ahead(payload.data(), std::min(payload.size(), kPayloadAheadBytes));
  }
  if (state_.is_occupied()) {
    fetch_hint_ = 0;
  } else {
    fetch_hint_ = machine().prefetch(step - kFetchToApply, payload, fetch_hint_);
  }
}

// Applies committed entries for a limited time. Returns true if entries are left that can be
// applied in the next iteration of the event loop.
bool Group::apply(Instant now) {
  const SpeculativeExecutor* const speculation = writes_.speculation();
  if (state_.is_rebuilding() || state_.is_halted() ||
      (speculation != nullptr && !speculation->is_over())) {
    return false;
  }
  const Index before = applied();
  const Instant begun = context_.clock.now();
  state_.slices().begin(begun);
  size_t bytes = 0;
  bool has_read = false;
  bool has_more = false;
  while (applied() < log_.commit() && !has_more) {
    if (guard_.watches(applied().next()) && guard_.must_wait(applied().next())) {
      has_more = true;
      break;
    }
    const raft::Entry* entry = log_.find(applied().next());
    if (entry == nullptr) {
      has_more = std::exchange(has_read, true);  // at most one disk read per call
      entry = has_more ? nullptr : log_.read_back(applied().next(), now);
      if (entry == nullptr) {
        break;
      }
    }
    // Keep the payload alive in `held`: applying the entry runs callbacks that may change the log.
    raft::Entry held = log_.extract_entry(*entry);
    // If applying this entry takes several iterations of the event loop, stop once it is done. That
    // lets waiting reads run, which can only be served between two entries.
    const bool was_begun = !state_.is_between_entries();
    if (!apply_entry(held)) {
      has_more = !state_.is_between_entries();
      if (has_more) {
        // Keep the entry in memory, because a paused command points into its payload.
        log_.put_back(std::move(held));
      }
      break;
    }
    bytes += held.payload.size() + kEntryCost;
    has_more =
        applied() < log_.commit() &&
        (was_begun || bytes >= context_.options.apply_step_bytes || !state_.slices().may_go_on());
  }
  if (applied() != before || !state_.is_between_entries()) {
    const Instant ended = context_.clock.now();
    state_.add_replay_time(ended - begun);
    writes_.flow_control().on_slice(begun, ended, has_more);
  }
  if (applied() != before) {
    expiry_.on_applied();
    state_.learn_time(now);
    log_.raft().on_applied(applied());
    gate_->on_applied();
    go_on();
    // A client in a blocking call on a follower's node wakes up only when that follower applies the
    // entry. So send the commit index at once instead of with the next message.
    if (const uint64_t wake_count = machine().wake_count();
        std::exchange(wake_count_, wake_count) != wake_count) {
      log_.raft().tell_commit(now);
    }
  }
  if (writes_.is_round_over()) {
    writes_.leave_round();
  }
  if (applied() == log_.commit()) {
    log_.drop_replay();
  }
  return applied() < log_.commit() && has_more;
}

// Returns true if the whole entry was applied. Returns false if the replica has halted, or if a
// part of the entry is still to be applied.
bool Group::apply_entry(const raft::Entry& entry) {
  ASSERT(entry.index <= log_.commit(), "only committed entries may be applied");
  ASSERT(state_.is_whole());
  const bool is_watched = guard_.watches(entry.index) && entry.kind == raft::EntryKind::kCommand;
  if (is_watched && state_.is_between_entries() && halt_before(entry)) {
    return false;
  }
  const CrashLoopGuard::ApplyScope scope(guard_, entry.index);
  state_.begin_entry(entry);
  state::AnswerSink* const proposers = writes_.begin_entry(entry);
  const Status status =
      is_watched ? apply_watched(entry, proposers) : state_.apply(entry, proposers);
  if (!status.ok()) {
    halt("entry " + std::to_string(entry.index.value()) + ": " + status.message());
    return false;
  }
  if (applied() != entry.index) {
    guard_.on_pause(entry.index, context_.now);
    return false;
  }
  guard_.on_applied(entry.index);
  ++context_.counters.entries_applied;
  expiry_.on_entry();
  compare_state();
  if (proposers != nullptr) {
    writes_.end_entry();
  }
  return true;
}

// Applies an entry that may have crashed the node before. The crash guard records which command is
// running, so that another crash can be traced to it. Skipped commands are left out.
// The entry's other commands must still be applied, because clients may already have been told that
// they succeeded.
Status Group::apply_watched(const raft::Entry& entry, state::AnswerSink* proposers) {
  while (!state_.is_occupied() && guard_.skips(entry.index, state_.next_command())) {
    RETURN_IF_ERROR(skip_command(entry));
  }
  guard_.record(entry.index, state_.next_command());
  state_.slices().set_stepping(guard_.must_step(entry.index));
  const Status status = state_.apply(entry, proposers);
  state_.slices().set_stepping(false);
  return status;
}

Status Group::skip_command(const raft::Entry& entry) {
  const state::BatchCommand command = command_at(entry, state_.next_command());
  const Result<std::string> saved =
      context_.options.save_command({id(), entry.index, state_.next_command()}, command);
  if (!saved.ok()) {
    return saved.status().saying("cannot save the command before skipping it: " +
                                 saved.status().message());
  }
  state_.skip_command();
  taker_.request();  // a replica that lacks this entry can only get a snapshot
  return Status::success();
}

Status Group::check_never_completed(const CommandId& command) const {
  const auto refusal = [](const char* why) { return Status(Code::kPreconditionFailed, why); };
  if (!guard_.mark().is_known()) {
    return refusal(
        "may have completed the command before it was killed or lost power, or before its data "
        "was deleted or copied");
  }
  if (applied() >= command.index ||
      guard_.mark().may_have_completed({command.index.value(), command.position})) {
    return refusal("may have completed the command earlier");
  }
  if (raft().config_index() > command.index) {
    return refusal("cannot rule out that a former member of the group has completed the command");
  }
  return Status::success();
}

bool Group::halt_before(const raft::Entry& entry) {
  ASSERT(state_.is_between_entries(), "a retry needs a state without part of the entry");
  const std::optional<CommandId> skip = guard_.unconfirmed_skip(entry.index);
  if (skip.has_value()) {
    halt("command " + skip->text() + " is not skipped until all replicas have agreed");
  } else if (guard_.must_halt(entry.index)) {
    halt_after_crashes(entry);
  } else {
    return false;
  }
  guard_.on_halt(context_.now, skip);
  return true;
}

void Group::halt_after_crashes(const raft::Entry& entry) {
  const CrashFile::CrashRecord& record = guard_.crashes();
  const CommandId suspect = guard_.suspect().value();
  const state::BatchCommand command = command_at(entry, record.command);
  std::string why = "the node crashed " + std::to_string(record.crashes) +
                    " times while it applied command " + suspect.text();
  if (context_.options.name_of_command != nullptr) {
    why += " (" + context_.options.name_of_command(command) + ")";
  }
  const Result<std::string> saved = context_.options.save_command(suspect, command);
  if (saved.ok()) {
    why += "; the command is saved in the file " + *saved + " in the data directory";
  } else {
    why += "; cannot save the command: " + saved.status().message();
  }
  if (const Status status = check_never_completed(suspect); !status.ok()) {
    why += ". It cannot be skipped, because this node " + status.message();
  } else {
    why += ". Its skip file is named " + SkippedCommand::file_of(suspect);
  }
  halt(why);
}

// Resumes a replica that halted because an entry crashed the node repeatedly. This is safe: the
// replica halted before it began to apply that entry, so its state is intact.
bool Group::retry_after_crashes(Instant now) {
  if (!guard_.begin_retry(now)) {
    return false;
  }
  state_.set_halted(false);
  log_.raft().reinstate();
  wake(now);
  return true;
}

// Stops this replica because it cannot apply an entry or a snapshot. Skipping that data would make
// its state differ from the other replicas' for ever.
void Group::halt(const std::string& why) {
  stop_work();
  state_.set_halted(true);
  guard_.cancel_retry();
  ++context_.counters.halts;
  writes_.proposals().finish();
  log_.raft().retire(context_.clock.now());
  for (WaitingRead& read : queries_.take_all_to_forward()) {
    router_.hand_on(id(), std::move(read));
  }
  owner_.on_halted(id(), why);
}

// ---- a snapshot replaces the machine ------------------------------------------------------------

void Group::stop_work() {
  state_.stop();
  guard_.stop_recording();
  writes_.forget_speculation();
  log_.drop_replay();
}

void Group::on_restored(const raft::SnapshotMeta& meta, Stamp stamp, const Status& restored) {
  const Instant now = context_.clock.now();
  state_.jump_to({meta.index, stamp}, now);
  guard_.on_applied(meta.index);
  state_.forget_replay_time();
  expiry_.on_restored();
  log_.raise_commit(meta.index);
  writes_.proposals().jumped_over(meta.index);
  storage_.wal().compact(id(), meta.index, meta.term);
  storage_.retention().forget(id());
  log_.raft().on_snapshot_installed(meta, now);
  if (restored.ok()) {
    ++context_.counters.snapshots_installed;
  } else {
    halt("snapshot " + std::to_string(meta.index.value()) + ": " + restored.message());
  }
  turns_.note_restored(*this);
}

// ---- followers compare their machines with the leader's -----------------------------------------

std::optional<StateDigest> Group::state_mark() {
  if (!leads() || !state_.is_whole() || !state_.is_between_entries() ||
      !state_check_.is_due(applied())) {
    return std::nullopt;
  }
  return StateDigest{raft().term(), raft().last_index(), applied(), machine().digest()};
}

void Group::on_state_mark(const StateDigest& mark, NodeId from) {
  if (leads() || mark.term != raft().term() || raft().leader() != from) {
    return;
  }
  learn_completion_mark(context_.now);  // in case the first attempt has failed
  if (!state_check_.expect(mark)) {
    return owner_.on_diverged(*this);
  }
  compare_state();
}

void Group::compare_state() {
  if (!state_check_.waits_for(applied()) || !state_.is_whole() || !state_.is_between_entries()) {
    return;
  }
  switch (state_check_.judge(machine().digest())) {
    case DivergenceCheck::Verdict::kEqual: break;
    case DivergenceCheck::Verdict::kOtherHistory: owner_.on_diverged(*this); break;
    case DivergenceCheck::Verdict::kMismatch: ++context_.counters.checksum_mismatches; break;
  }
}

// ---- DivergenceCheck ----------------------------------------------------------------------------

std::string encode(const StateDigest& mark) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(mark.term);
  writer.id(mark.last);
  writer.id(mark.applied);
  writer.u64(mark.digest);
  return bytes;
}

bool decode(std::string_view bytes, StateDigest& mark) {
  Reader reader(bytes);
  mark.term = reader.id<Term>();
  mark.last = reader.id<Index>();
  mark.applied = reader.id<Index>();
  mark.digest = reader.u64();
  return reader.done() && !mark.applied.none();
}

bool DivergenceCheck::is_due(Index applied) {
  if (applied.none() || (applied == notified_index_ && repeats_ == 0)) {
    return false;
  }
  if (applied == notified_index_) {
    --repeats_;
  }
  notified_index_ = applied;
  return true;
}

bool DivergenceCheck::expect(const StateDigest& mark) {
  expected_ = mark;
  return mark.last >= recovered_;
}

DivergenceCheck::Verdict DivergenceCheck::judge(uint64_t digest) {
  ASSERT(!expected_.applied.none());
  const bool is_equal = digest == expected_.digest;
  expected_ = {};
  if (is_equal) {
    was_equal_ = true;
    return Verdict::kEqual;
  }
  return was_equal_ ? Verdict::kMismatch : Verdict::kOtherHistory;
}

}  // namespace quorate::node
