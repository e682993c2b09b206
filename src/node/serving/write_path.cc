// SPDX-License-Identifier: Apache-2.0
#include "node/serving/write_path.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/volatile_group.h"

namespace quorate::node {
namespace {

// The leader stops proposing once applying has been behind for this long, which is about three time
// slices. An ordinary large batch takes less, so replicating and applying still overlap.
constexpr Duration kApplyLagTimeMax = Duration::millis(10);
// After a stall, an overloaded leader may have 100 MB of commands. Writing and sending them in one
// turn of the event loop would delay its heartbeats, and those of its followers, until an election.
constexpr size_t kProposedBytesPerTurn = limits::kBatchBytesTarget;
// Saturation is measured with a leaky bucket of time, which drains in real time. Long commands fill
// it kSaturationFactor times as fast, so it fills if they take more than a third of the time.
constexpr int kSaturationFactor = 3;
constexpr Duration kSaturationMin = Duration::seconds(2);
constexpr Duration kSaturationMax = Duration::seconds(10);

}  // namespace

// ---- requests -----------------------------------------------------------------------------------

void WritePath::add(const state::Command& command, state::Done&& done, Instant deadline) {
  if (proposals_.pending() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many commands are pending in this Raft group"), {},
         state_.origin());
    return;
  }
  if (const Status status = state_.machine().check_can_apply(
          {.service = command.service, .body = command.body, .level = command.level});
      !status.ok()) {
    return done(report_undecodable(status), {}, state_.origin());
  }
  if (!command.claim.empty()) {
    // This mode is never stale either, and does not count as a further request in the group's load.
    const state::LocalReadView view =
        read_path_.local_read_view(command.service, {state::Consistency::kFollower, {}});
    if (!claims_.admit(command, done, deadline, view)) {
      return;
    }
  }
  std::optional<FairnessKey> sender;
  if (state_.machine().execution_mode_of(command.service, command.body) ==
      state::ExecutionMode::kSpeculative) {
    sender = context_.options.fairness_key_of({.service = command.service, .body = command.body});
  }
  proposals_.add(command, std::move(done), deadline, sender);
  ++command_count_;
  ++context_.counters.proposals;
  scheduler_.mark_dirty();
}

void WritePath::retry_held_commands(Instant now) {
  if (claims_.held_count() == 0) {
    return;
  }
  for (ClaimArbiter::HeldCommand& held : claims_.take_held()) {
    if (held.deadline > now) {
      add(held.command(), std::move(held.done), held.deadline);
    } else {
      held.done(Status(Code::kTimeout, "timed out behind the command of another client"), {},
                state_.origin());
    }
  }
}

void WritePath::stop_holding_commands() {
  for (ClaimArbiter::HeldCommand& held : claims_.take_held()) {
    proposals_.add(held.command(), std::move(held.done), held.deadline, std::nullopt);
  }
}

void WritePath::heartbeat(WaitingRead heartbeat) {
  ASSERT(raft_log_.is_leader());
  // The heartbeat counts even if it times out behind a long command, because its client is alive.
  expiry_.record_heartbeat(heartbeat, context_.clock.now());
  if (expiry_.must_heartbeats_wait()) {
    return expiry_.queue_heartbeat(std::move(heartbeat));
  }
  read_path_.add(std::move(heartbeat), {});
}

std::string WritePath::stop_speculation() {
  SpeculativeExecutor* const executor = paused_speculation();
  Status status;
  if (executor == nullptr || !executor->stop_command()) {
    status = Status(Code::kNotFound, "no speculative command is running");
  }
  std::string answer;
  state::encode_status(status, answer);
  return answer;
}

// ---- proposing ----------------------------------------------------------------------------------

void WritePath::propose_batches(Instant now) {
  is_throttled_ = false;
  if (!is_idle()) {
    if (std::holds_alternative<Speculating>(phase_)) {
      advance_speculation();
    } else if (is_outdated(*std::get<Speculated>(phase_).executor)) {
      reset_batch();
    }
    if (is_idle()) {
      // The speculative execution has produced nothing to log, as with a read-only script. Fail the
      // commands that timed out while it ran, and return, so that reads are served before the next
      // execution begins.
      return fail_expired(now);
    }
  }
  if (proposals_.has_batch() && !raft_log_.is_leader()) {
    reroute_unproposed();
    return record_stall(WriteStallReason::kNone, now);
  }
  WriteStallReason stall = WriteStallReason::kNone;
  for (size_t bytes = 0; proposals_.has_batch();) {
    if (bytes >= kProposedBytesPerTurn) {
      scheduler_.mark_dirty();
      break;
    }
    stall = prepare_batch(bytes == 0, now);
    if (stall != WriteStallReason::kNone || !propose_batch(now, bytes)) {
      break;
    }
  }
  is_throttled_ =
      stall == WriteStallReason::kSlowFollower || stall == WriteStallReason::kSnapshotBacklog;
  record_stall(stall, now);
}

WriteStallReason WritePath::prepare_batch(bool is_first, Instant now) {
  ASSERT(proposals_.has_batch());
  if (raft_log_.raft().is_transferring() || is_removing_itself()) {
    // The commands are forwarded when this replica has stepped down. If a transfer fails, the group
    // is marked dirty too.
    return WriteStallReason::kLeaderChange;
  }
  if (apply_backlog_since_ <= now - kApplyLagTimeMax && state_.applied() < log_.commit()) {
    // A logged command cannot be cancelled, so a backlog must stay out of the log.
    // end_apply_slice() marks the group dirty when it has caught up.
    return WriteStallReason::kApplyBacklog;
  }
  const bool may_grow = is_first && proposals_.batch_bytes() < limits::kBatchBytesTarget;
  if (const WriteStallReason reason = log_.stall_reason({may_grow, !is_idle()}, now);
      reason != WriteStallReason::kNone) {
    return reason;
  }
  if (is_idle() && must_reorder_ && !reorder_batches()) {
    // Sorting many waiting scripts takes several turns. The group is dirty if any are left.
    return WriteStallReason::kScriptStart;
  }
  if (is_idle() && proposals_.next_is_speculative()) {
    if (!may_begin_speculation()) {
      // A script must see all earlier writes. The group checks again after it has applied entries.
      return WriteStallReason::kScriptStart;
    }
    begin_speculation(now);
    if (is_idle()) {
      // The scripts have left nothing to log. Reads are served before the next batch runs.
      return WriteStallReason::kScript;
    }
  }
  if (std::holds_alternative<Speculating>(phase_)) {
    // The effects of the scripts are not known yet. They get another time slice in the next turn.
    return WriteStallReason::kScript;
  }
  if (gate_.must_check_proposals() &&
      !gate_.may_propose(EntrySource::kBatch, next_payload(), now)) {
    // Another node could still serve an old value. Its acknowledgement or a tick ends the wait.
    return WriteStallReason::kCacheInvalidation;
  }
  return WriteStallReason::kNone;
}

// Adds the size of the entry to `proposed_bytes`.
bool WritePath::propose_batch(Instant now, size_t& proposed_bytes) {
  ASSERT(!is_idle() || !proposals_.next_is_speculative(),
         "a speculative command must never be logged");
  record_stall(WriteStallReason::kNone, now);
  Buffer payload = proposals_.take_batch();
  Stamp timestamp;
  bool was_slow = false;
  Status refusal;
  if (is_idle()) {
    timestamp = state_.timestamp_for_new_entry(now);
  } else {
    const SpeculativeExecutor& executor = *std::get<Speculated>(phase_).executor;
    ASSERT(!is_outdated(executor));
    payload = executor.entry();
    timestamp = executor.apply_context().at;
    was_slow = executor.is_slow();
    refusal = check_effects(payload.view());
    phase_ = Idle();
  }
  proposed_bytes += payload.size();
  const Result<Index> index =
      refusal.ok() ? log_.append(EntrySource::kBatch, std::move(payload), timestamp, now)
                   : Result<Index>(refusal);
  gate_.on_proposed(EntrySource::kBatch, index);
  if (!index.ok()) {
    proposals_.on_refused(index.status());
    if (proposals_.has_batch()) {
      scheduler_.mark_dirty();
    }
    return false;
  }
  proposals_.on_proposed(*index, raft_log_.raft().term());
  if (!was_slow) {
    preferred_queue_ = Proposals::CommandQueueKind::kScripts;
  }
  return true;
}

Status WritePath::check_effects(std::string_view payload) {
  state::BatchReader reader(payload);
  for (state::BatchCommand command; reader.next(command);) {
    if (const Status status = state_.machine().check_can_apply(command); !status.ok()) {
      return report_undecodable(status);
    }
  }
  return Status::success();
}

Status WritePath::report_undecodable(const Status& cause) {
  const Status error(
      Code::kInternal,
      str_format("the leader of group {} refused a command that it cannot decode: {}",
                 raft_log_.id(), cause.message()));
  context_.background_failures.record("undecodable_command", error);
  return error;
}

void WritePath::record_stall(WriteStallReason reason, Instant now) {
  stall_stopwatch_.set(proposals_.has_batch() ? reason : WriteStallReason::kNone, now);
}

std::string_view WritePath::next_payload() {
  if (is_idle()) {
    return proposals_.next_batch().view();
  }
  return std::get<Speculated>(phase_).executor->entry().view();
}

// A leader must acknowledge nothing after the entry that removes it, because only the members of
// the group vote on skipping a command (completion_watermark.h).
bool WritePath::is_removing_itself() const {
  const raft::Config& config = raft_log_.raft().config();
  return !config.joint() && std::ranges::count(config.voters, context_.options.id) == 0;
}

// Commands are reordered only after a slow script or a long write, and then the other kind goes
// first. So neither kind can starve the other.
bool WritePath::reorder_batches() {
  must_reorder_ = !proposals_.reorder(preferred_queue_);
  reset_batch();  // the cache gate may have prepared the previous batch
  return !must_reorder_ && proposals_.has_batch();
}

void WritePath::propose_expiry(Instant now) {
  if (!expiry_.may_check(now) || !raft_log_.is_leader() || state_.applied() < log_.commit() ||
      is_removing_itself() || (!is_idle() && !MUTANT(expiry_interrupts_scripts))) {
    return;
  }
  // If both scripts and expiry commands are waiting, they take turns, so that neither starves.
  if (proposals_.next_is_speculative() && expiry_since_speculation_ && expiry_.command().empty()) {
    return;
  }
  // Unapplied entries of earlier leaders may create lock owners, which the expiry command could
  // wrongly remove. If this leader's clock is far ahead, even a just-created owner looks expired.
  if (!log_.has_applied_earlier_terms() && !MUTANT(ends_what_it_has_not_seen)) {
    return;
  }
  const Stamp time = state_.timestamp_for_new_entry(now);
  if (expiry_.check_expired(time, now)) {
    if (const Status status = expiry_.make_command(time, now, context_.active_level);
        !status.ok()) {
      (void)report_undecodable(status);
    }
  }
  const Buffer& command = expiry_.command();
  if (!command.empty() && (!gate_.must_check_proposals() ||
                           gate_.may_propose(EntrySource::kExpiryCommand, command.view(), now))) {
    const Result<Index> index =
        log_.append(EntrySource::kExpiryCommand, expiry_.take_command(), time, now);
    gate_.on_proposed(EntrySource::kExpiryCommand, index);
    expiry_.on_proposed(index);
    expiry_since_speculation_ = true;
  }
}

void WritePath::tick(Instant now) {
  if (proposals_.pending() != 0) {
    fail_expired(now);
  }
  retry_held_commands(now);
  if (!expiry_.heartbeats().empty() && expiry_.heartbeats().front().deadline <= now) {
    expiry_.refuse_heartbeats();
  }
  expiry_.leases().tick(now);
  if (is_throttled_ || (raft_log_.is_leader() && expiry_.is_due(now))) {
    scheduler_.mark_dirty();
  }
}

// Fails the pending commands that have timed out. The oldest batch may already have been prepared
// for proposing, by invalidating caches or running its scripts. If that batch loses a command, the
// preparation must be redone. next_batch_version() detects this; the number of pending commands
// would not, because the callback of a failed command may add a new one.
void WritePath::fail_expired(Instant now) {
  const uint64_t batch_version_before = proposals_.next_batch_version();
  const Duration longest_timeout = proposals_.fail_expired(now, paused_speculation() != nullptr);
  if (longest_timeout >= TimedOutRequests::kWaitMin && raft_log_.is_leader()) {
    context_.timed_out_requests.latest[raft_log_.id()] = now;
  }
  if (proposals_.next_batch_version() != batch_version_before) {
    reset_batch();
  }
  // The metric must show a wait before it has ended.
  record_stall(stall_stopwatch_.reason(), now);
}

// ---- applying -----------------------------------------------------------------------------------

state::AnswerSink* WritePath::begin_entry(const raft::Entry& entry) {
  const bool is_proposed_here = state_.is_between_entries()
                                    ? proposals_.begin_apply(entry.index, entry.term)
                                    : proposals_.is_applying();
  if (proposals_.has_displaced()) {
    reroute_displaced();
  }
  return is_proposed_here ? this : nullptr;
}

void WritePath::on_answer(size_t ordinal, const Status& status, std::string_view answer) {
  ++context_.counters.commands_applied;
  proposals_.answer(ordinal, status, answer, state_.origin());
}

void WritePath::end_entry() {
  proposals_.end_apply();
  if (!raft_log_.is_leader() && !proposals_.has_unresolved()) {
    rerouter_.on_proposals_resolved(state_.origin().group);
  }
}

bool WritePath::end_apply_slice(bool has_more, Instant now) {
  record_apply_slice(has_more, now);
  const bool has_reads = read_path_.serve_granted();
  if (!has_more) {
    retry_held_commands(now);
  }
  // Process the waiting client heartbeats first, so that the next expiry command does not expire
  // the leases that they renew.
  if (!expiry_.heartbeats().empty() && !expiry_.must_heartbeats_wait() && raft_log_.is_leader()) {
    for (WaitingRead& request : expiry_.take_heartbeats()) {
      heartbeat(std::move(request));
    }
  }
  propose_expiry(now);
  return has_more || has_reads || may_begin_speculation();
}

void WritePath::record_apply_slice(bool has_more, Instant now) {
  if (paused_at_ != Instant::never()) {
    const Duration added = (now - paused_at_) * kSaturationFactor;
    saturated_until_ =
        std::min(std::max(saturated_until_, paused_at_) + added, now + kSaturationMax);
  }
  paused_at_ = has_more && state_.has_paused_command() ? now : Instant::never();
  if (has_more) {
    apply_backlog_since_ = std::min(apply_backlog_since_, now);
    return;
  }
  const Instant since = std::exchange(apply_backlog_since_, Instant::never());
  if (since != Instant::never() && proposals_.has_batch()) {
    // If a script stayed behind the waiting writes, its speculative execution would run them too,
    // and so it would wait for each long one twice.
    must_reorder_ = must_reorder_ || now - since >= SpeculativeExecutor::kBatchTimeBudget;
    scheduler_.mark_dirty();
  }
}

bool WritePath::is_saturated_by_others(uint32_t user, Instant now) const {
  return !script_times_.is_heavy(user, now) &&
         (saturated_until_ >= now + kSaturationMin || script_times_.are_others_heavy(user, now));
}

// ---- commands that go to another leader ---------------------------------------------------------

void WritePath::abort() {
  state_.abort_paused_command();  // its fiber refers to the executor
  phase_ = Idle();
}

void WritePath::reroute_all() {
  abort();
  stop_holding_commands();
  proposals_.displace_all();
  reroute_displaced();
  reroute_unproposed();
  proposals_.fail_all();
}

void WritePath::fail_all() {
  stop_holding_commands();
  proposals_.fail_all();
}

void WritePath::reroute_unproposed() {
  proposals_.reroute([this](const state::Command& command, state::Done done, Instant deadline) {
    rerouter_.reroute_command(command, std::move(done), {deadline, false});
  });
}

void WritePath::reroute_displaced() {
  proposals_.reroute_displaced(
      [this](const state::Command& command, state::Done done, Instant deadline) {
        ++context_.counters.commands_displaced;
        rerouter_.reroute_command(command, std::move(done), {deadline, true});
      });
  rerouter_.on_proposals_resolved(state_.origin().group);
}

// ---- speculation --------------------------------------------------------------------------------

// The leader runs commands such as scripts before it logs their effects (speculative execution).
// They must see all earlier writes, so the leader must first apply its whole log. That takes at
// most one replication round, because no later batch is proposed meanwhile.
bool WritePath::may_begin_speculation() const {
  return proposals_.next_is_speculative() && is_idle() && raft_log_.is_leader() && !is_throttled_ &&
         !raft_log_.raft().is_transferring() && state_.is_usable() && expiry_.command().empty() &&
         state_.applied() == log_.last_index() &&
         (context_.now >= prioritize_reads_until_ || !read_path_.has_granted());
}

void WritePath::begin_speculation(Instant now) {
  ASSERT(is_idle());
  ASSERT(state_.applied() == log_.last_index(), "a script must see the whole log");
  const state::ApplyContext apply_context{state_.timestamp_for_new_entry(now),
                                          log_.last_index().next()};
  phase_ = Speculating{std::make_unique<SpeculativeExecutor>(
      SpeculativeExecutor::SpeculationInput{proposals_.next_batch(), apply_context,
                                            raft_log_.raft().term(), state_.stamp()},
      state_.machine(), context_.clock, context_.counters)};
  expiry_since_speculation_ = false;
  advance_speculation();
}

void WritePath::advance_speculation() {
  SpeculativeExecutor& executor = *paused_speculation();
  if (is_outdated(executor)) {
    executor.cancel();
  }
  state_.time_slicer().begin(context_.clock.now());
  if (!state_.time_slicer().run_or_resume(executor)) {
    return scheduler_.mark_dirty();
  }
  phase_ = Speculated{std::move(std::get<Speculating>(phase_).executor)};
  if (!executor.is_cancelled()) {
    answer_speculative(executor);
  }
  if (executor.is_cancelled() || executor.entry().empty()) {
    reset_batch();
  }
}

// A speculative result is only valid for the term and log index for which it was computed. A
// membership change may have taken that index.
bool WritePath::is_outdated(const SpeculativeExecutor& executor) const {
  return !raft_log_.is_leader() || raft_log_.raft().term() != executor.term() ||
         log_.last_index().next() != executor.apply_context().index;
}

// Splits a batch, for example of scripts, after the leader has run it speculatively. The commands
// at the front that changed nothing need no log entry, and get their responses here. The commands
// whose effects are in executor.entry() become the next batch to propose.
void WritePath::answer_speculative(SpeculativeExecutor& executor) {
  proposals_.charge_next_batch(executor.command_times());
  if (executor.is_slow()) {
    must_reorder_ = true;
    preferred_queue_ = Proposals::CommandQueueKind::kWrites;
    prioritize_reads_until_ = context_.clock.now() + executor.duration();
    for (size_t ordinal = 0; ordinal < executor.command_times().size(); ++ordinal) {
      if (const std::optional<FairnessKey> sender = proposals_.sender_in_next_batch(ordinal)) {
        script_times_.add(sender->user, executor.command_times()[ordinal], context_.now);
      }
    }
  }
  std::vector<std::string> answers = executor.take_answers();
  proposals_.split_next_batch(answers.size() + executor.entry_command_count());
  if (answers.empty()) {
    return;
  }
  record_stall(WriteStallReason::kNone, context_.now);
  proposals_.split_next_batch(answers.size());
  auto answer = answers.begin();
  const bool has_lease = raft_log_.raft().lease_read_index(context_.clock.now()).has_value();
  proposals_.reroute_next_batch(
      [&](const state::Command& command, state::Done done, Instant deadline) {
        ASSERT(answer != answers.end());
        if (has_lease || MUTANT(trials_answer_without_a_lease)) {
          done(Status(), *answer++, state_.origin());
        } else {
          answer_after_read_index(command, std::move(*answer++), std::move(done), deadline);
        }
      });
}

// Delivers the result of a read-only script when the leader has no lease. The result could be stale
// if this node was deposed. A quorum must first confirm the leadership, so this function issues an
// empty linearizable query. When the query completes, `answer` is sent if this node still leads in
// the same term. If not, the script runs again.
//
// The query's callback may outlive this replica, because the query may be forwarded to a new
// leader.
void WritePath::answer_after_read_index(const state::Command& command, std::string answer,
                                        state::Done done, Instant deadline) {
  WaitingRead read{
      command.service, state::encode_ready_query({}), {}, context_.clock.now(), deadline};
  read.done = [&rerouter = rerouter_, term = raft_log_.raft().term(), origin = state_.origin(),
               deadline, retry_command = command, body = std::string(command.body),
               answer = std::move(answer), done = std::move(done)](
                  const Status& status, std::string_view, const state::AnswerOrigin&) mutable {
    if (!status.ok()) {
      done(status, {}, origin);
    } else if (rerouter.leader_term(state::raft_group_of(origin.group)) == term) {
      done(status, answer, origin);
    } else {
      retry_command.body = body;
      rerouter.reroute_command(retry_command, std::move(done), {deadline, false});
    }
  };
  read_path_.queue_for_read_index(std::move(read));
}

void WritePath::reset_batch() {
  ASSERT(paused_speculation() == nullptr, "its fiber still refers to the executor");
  phase_ = Idle();
  gate_.on_proposed(EntrySource::kBatch, Status(Code::kUnavailable, "the batch has changed"));
  if (proposals_.has_batch()) {
    scheduler_.mark_dirty();
  }
}

}  // namespace quorate::node
