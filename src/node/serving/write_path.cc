// SPDX-License-Identifier: Apache-2.0
#include "node/serving/write_path.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "node/runtime/peers.h"

namespace quorate::node {
namespace {

// Any voter can limit its group's write rate. This is how far writes may run ahead of that limit. A
// throttled batch is only retried at the group's next tick, so the allowance covers two tick
// intervals.
constexpr Duration kThrottleBurst = Duration::millis(100);
// The maximum delay that the group's write rate limit imposes after one batch, however large the
// batch is. A longer delay could make the clients of the next batch time out.
constexpr int64_t kThrottleMicrosMax = 1'000'000;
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

void WritePath::add(const state::Command& command, state::Done&& done, Instant deadline) {
  if (proposals_.pending() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many commands are pending in this Raft group"), {},
         state_.origin());
    return;
  }
  std::optional<FairnessKey> sender;
  if (state_.machine().execution_mode_of(command.service, command.body) ==
      state::ExecutionMode::kSpeculative) {
    sender = context_.options.fairness_key_of({.service = command.service, .body = command.body});
  }
  proposals_.add(command, std::move(done), deadline, sender);
  ++context_.counters.proposals;
  scheduler_.mark_dirty();
}

void WritePath::propose_batches(const ExpiryDriver& expiry, Instant now) {
  is_throttled_ = false;
  if (speculation_ != nullptr) {
    advance_speculation();
    if (speculation_ == nullptr) {
      // The speculative execution has produced nothing to log, as with a read-only script. Fail the
      // commands that timed out while it ran, and return, so that reads are served before the next
      // execution begins.
      return fail_expired(now);
    }
  }
  if (proposals_.has_batch() && !log_.is_leader()) {
    proposals_.reroute(
        [this](const state::BatchCommand& command, state::Done done, Instant deadline) {
          rerouter_.reroute_command(log_.id(), command, std::move(done), {deadline, false});
        });
    return record_stall(WriteStallReason::kNone, now);
  }
  WriteStallReason stall = WriteStallReason::kNone;
  for (size_t bytes = 0; proposals_.has_batch();) {
    if (bytes >= kProposedBytesPerTurn) {
      scheduler_.mark_dirty();
      break;
    }
    stall = prepare_batch(expiry, bytes == 0, now);
    if (stall != WriteStallReason::kNone || !propose_batch(now, bytes)) {
      break;
    }
  }
  is_throttled_ =
      stall == WriteStallReason::kSlowFollower || stall == WriteStallReason::kSnapshotBacklog;
  record_stall(stall, now);
}

WriteStallReason WritePath::prepare_batch(const ExpiryDriver& expiry, bool is_first, Instant now) {
  ASSERT(proposals_.has_batch());
  if (log_.raft().is_transferring() || is_removing_itself()) {
    // The commands are forwarded when this replica has stepped down. If a transfer fails, the group
    // is marked dirty too.
    return WriteStallReason::kLeaderChange;
  }
  if (apply_backlog_since_ <= now - kApplyLagTimeMax && state_.applied() < log_.commit()) {
    // A logged command cannot be cancelled, so a backlog must stay out of the log.
    // end_apply_slice() marks the group dirty when it has caught up.
    return WriteStallReason::kApplyBacklog;
  }
  if (is_first && proposals_.batch_bytes() < limits::kBatchBytesTarget &&
      scheduler_.try_hold_proposals()) {
    // A small batch collects more commands until the current WAL flush or replication round ends.
    return WriteStallReason::kGroupCommit;
  }
  // A batch whose scripts have begun to run is not throttled, because the group can log nothing
  // else until that batch is proposed.
  if (speculation_ == nullptr) {
    if (must_wait_for_follower(now)) {
      // A follower with a long backlog could not take over quickly. Each tick checks again.
      return WriteStallReason::kSlowFollower;
    }
    if (rate_limit_time_ > now + kThrottleBurst &&
        peers_.write_rate_max(log_.raft().config()) != 0) {
      // A voter's log grows faster than it can write snapshots. Each tick checks again.
      return WriteStallReason::kSnapshotBacklog;
    }
    if (must_reorder_ && !reorder_batches()) {
      // Sorting many waiting scripts takes several turns. The group is dirty if any are left.
      return WriteStallReason::kScriptStart;
    }
    if (proposals_.next_is_speculative() && !may_begin_speculation(expiry)) {
      // A script must see all earlier writes. The group checks again after it has applied entries.
      return WriteStallReason::kScriptStart;
    }
    if (proposals_.next_is_speculative() && !begin_speculation(now)) {
      // The scripts have left nothing to log. Reads are served before the next batch runs.
      return WriteStallReason::kScript;
    }
  }
  if (speculation_ != nullptr && !speculation_->is_finished()) {
    // The effects of the scripts are not known yet. They get another time slice in the next turn.
    return WriteStallReason::kScript;
  }
  if (gate_.must_check_proposals() &&
      !gate_.may_propose(CacheGate::EntrySource::kBatch, next_payload(), now)) {
    // Another node could still serve an old value. Its acknowledgement or a tick ends the wait.
    return WriteStallReason::kCacheInvalidation;
  }
  return WriteStallReason::kNone;
}

// Adds the size of the entry to `proposed_bytes`.
bool WritePath::propose_batch(Instant now, size_t& proposed_bytes) {
  if (speculation_ != nullptr) {
    ASSERT(speculation_->is_finished() && !speculation_->is_cancelled());
    ASSERT(speculation_->term() == log_.raft().term());
    ASSERT(speculation_->apply_context().index == log_.raft().last_index().next());
  } else {
    ASSERT(!proposals_.next_is_speculative(), "a speculative command must never be logged");
  }
  record_stall(WriteStallReason::kNone, now);
  const std::unique_ptr<SpeculativeExecutor> speculation = std::move(speculation_);
  Buffer batch = proposals_.take_batch();
  const size_t bytes = speculation != nullptr ? speculation->entry().size() : batch.size();
  charge_throttle(bytes, now);
  proposed_bytes += bytes;
  const Result<Index> index =
      speculation != nullptr
          ? log_.propose(speculation->entry(), speculation->apply_context().at, now)
          : log_.propose(std::move(batch), state_.timestamp_for_new_entry(now), now);
  gate_.on_proposed(CacheGate::EntrySource::kBatch, index);
  if (!index.ok()) {
    proposals_.on_refused(index.status());
    if (proposals_.has_batch()) {
      scheduler_.mark_dirty();
    }
    return false;
  }
  proposals_.on_proposed(*index, log_.raft().term());
  flow_control_.on_proposed();
  if (speculation == nullptr || !speculation->is_slow()) {
    preferred_queue_ = Proposals::CommandQueueKind::kScripts;
  }
  if (batching_round_ == 0) {
    batching_round_ = scheduler_.batching_policy().join_round();
    batching_round_end_index_ = *index;
  }
  return true;
}

void WritePath::record_stall(WriteStallReason reason, Instant now) {
  stall_stopwatch_.set(proposals_.has_batch() ? reason : WriteStallReason::kNone, now);
}

std::string_view WritePath::next_payload() {
  return speculation_ != nullptr ? speculation_->entry().view() : proposals_.next_batch().view();
}

// A leader must acknowledge nothing after the entry that removes it, because only the members of
// the group vote on skipping a command (completion_watermark.h).
bool WritePath::is_removing_itself() const {
  const raft::Config& config = log_.raft().config();
  return !config.joint() && std::ranges::count(config.voters, context_.options.id) == 0;
}

// Commands are reordered only after a slow script or a long write, and then the other kind goes
// first. So neither kind can starve the other.
bool WritePath::reorder_batches() {
  must_reorder_ = !proposals_.reorder(preferred_queue_);
  drop_speculation();  // the cache gate may have prepared the previous batch
  return !must_reorder_ && proposals_.has_batch();
}

bool WritePath::must_wait_for_follower(Instant now) {
  if (flow_control_.is_check_due()) {
    check_followers(now);
  }
  return flow_control_.is_paused(now);
}

// Only followers that could be elected count, which excludes those that lack the checkpoint's
// entry. Nor does the leader wait for a node that is halted, or replays its log after a restart.
void WritePath::check_followers(Instant now) {
  const Index checkpoint = flow_control_.checkpoint();
  const std::vector<raft::PeerView> followers = log_.raft().peers();
  const auto slow_follower = std::ranges::find_if(followers, [&](const raft::PeerView& peer) {
    return peer.applied < checkpoint && peer.match >= checkpoint && peer.active && !peer.learner &&
           !peers_.report_of(peer.node).is_behind;
  });
  if (slow_follower == followers.end()) {
    flow_control_.on_caught_up(state_.applied());
  } else if (flow_control_.on_lagging(now)) {
    ++context_.counters.flow_control_pauses;
    context_.counters.slow_follower = slow_follower->node;
  }
}

void WritePath::charge_throttle(size_t bytes, Instant now) {
  if (const uint64_t rate = peers_.write_rate_max(log_.raft().config()); rate != 0) {
    const int64_t micros =
        std::min(static_cast<int64_t>(bytes * 1'000'000 / rate), kThrottleMicrosMax);
    const Instant before = std::max(rate_limit_time_, now + kThrottleBurst);
    rate_limit_time_ = std::max(rate_limit_time_, now) + Duration::micros(micros);
    context_.counters.throttled_micros +=
        static_cast<uint64_t>((std::max(rate_limit_time_, before) - before).micros());
  }
}

void WritePath::propose_expiry(ExpiryDriver& expiry, Instant now) {
  if (!expiry.may_check(now) || !log_.is_leader() || state_.applied() < log_.commit() ||
      is_removing_itself()) {
    return;
  }
  // The leader runs a script speculatively and then logs its effects. These effects are only valid
  // for the state on which the script ran, so no expiry command may be logged in between. If both
  // scripts and expiry commands are waiting, they take turns, so that neither starves.
  if (speculation_ != nullptr ||
      (proposals_.next_is_speculative() && expiry_since_speculation_ && expiry.command().empty())) {
    return;
  }
  // Expire nothing until this leader has applied an entry of its own term, and so all entries of
  // earlier leaders. Unapplied entries may create lock owners, which the expiry command could
  // wrongly remove. If this leader's clock is far ahead, even a just-created owner looks expired.
  if (log_.raft().term_at(state_.applied()) != log_.raft().term() &&
      !MUTANT(ends_what_it_has_not_seen)) {
    return;
  }
  const Stamp time = state_.timestamp_for_new_entry(now);
  if (expiry.check_expired(time, now)) {
    expiry.make_command(time, now, context_.active_level);
  }
  const Buffer& command = expiry.command();
  if (!command.empty() &&
      (!gate_.must_check_proposals() ||
       gate_.may_propose(CacheGate::EntrySource::kExpiryCommand, command.view(), now))) {
    const Result<Index> index =
        log_.raft().propose(raft::EntryKind::kCommand, time, expiry.take_command(), now);
    gate_.on_proposed(CacheGate::EntrySource::kExpiryCommand, index);
    expiry.on_proposed(index);
    expiry_since_speculation_ = true;
  }
}

// Fails the pending commands that have timed out. The oldest batch may already have been prepared
// for proposing, by invalidating caches or running its scripts. If that batch loses a command, the
// preparation must be redone. next_batch_version() detects this; the number of pending commands
// would not, because the callback of a failed command may add a new one.
void WritePath::fail_expired(Instant now) {
  const uint64_t batch_version_before = proposals_.next_batch_version();
  const Duration longest_timeout =
      proposals_.fail_expired(now, speculation_ != nullptr && !speculation_->is_finished());
  if (longest_timeout >= LastTimedOutRequest::kWaitMin && log_.is_leader()) {
    context_.last_timed_out_request = {log_.id(), now};
  }
  if (proposals_.next_batch_version() != batch_version_before) {
    drop_speculation();
  }
  record_stall(stall_stopwatch_.reason(),
               now);  // so that the metric shows a wait before it has ended
}

// ---- applying -----------------------------------------------------------------------------------

state::AnswerSink* WritePath::begin_entry(const raft::Entry& entry) {
  const bool is_proposed_here = state_.is_between_entries()
                                    ? proposals_.begin_apply(entry.index, entry.term)
                                    : proposals_.is_applying();
  if (proposals_.has_displaced()) {
    proposals_.reroute_displaced(
        [this](const state::BatchCommand& command, state::Done done, Instant deadline) {
          ++context_.counters.commands_displaced;
          rerouter_.reroute_command(log_.id(), command, std::move(done), {deadline, true});
        });
    rerouter_.on_proposals_resolved(log_.id());
  }
  return is_proposed_here ? this : nullptr;
}

void WritePath::on_answer(size_t ordinal, const Status& status, std::string_view answer) {
  ++context_.counters.commands_applied;
  proposals_.answer(ordinal, status, answer, state_.origin());
}

void WritePath::end_entry() {
  proposals_.end_apply();
  if (!log_.is_leader() && !proposals_.has_unresolved()) {
    rerouter_.on_proposals_resolved(log_.id());
  }
}

void WritePath::end_apply_slice(bool has_more, Instant now) {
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

void WritePath::leave_batching_round() {
  if (batching_round_ != 0) {
    scheduler_.batching_policy().leave_round(std::exchange(batching_round_, 0));
  }
}

// ---- speculation --------------------------------------------------------------------------------

// The leader runs commands such as scripts before it logs their effects (speculative execution).
// They must see all earlier writes, so the leader must first apply its whole log. That takes at
// most one replication round, because no later batch is proposed meanwhile.
bool WritePath::may_begin_speculation(const ExpiryDriver& expiry) const {
  return proposals_.next_is_speculative() && speculation_ == nullptr && log_.is_leader() &&
         !is_throttled_ && !log_.raft().is_transferring() && state_.is_usable() &&
         expiry.command().empty() && state_.applied() == log_.raft().last_index() &&
         (context_.now >= prioritize_reads_until_ || !read_path_.has_granted());
}

bool WritePath::begin_speculation(Instant now) {
  ASSERT(speculation_ == nullptr);
  ASSERT(state_.applied() == log_.raft().last_index(), "a script must see the whole log");
  const state::ApplyContext apply_context{state_.timestamp_for_new_entry(now),
                                          log_.raft().last_index().next()};
  speculation_ = std::make_unique<SpeculativeExecutor>(
      SpeculativeExecutor::SpeculationInput{proposals_.next_batch(), apply_context,
                                            log_.raft().term()},
      state_.machine(), context_.clock, context_.counters);
  expiry_since_speculation_ = false;
  advance_speculation();
  return speculation_ != nullptr;
}

void WritePath::advance_speculation() {
  // A speculative result is only valid for the term and log index for which it was computed. Cancel
  // the execution if the leadership has changed, or if a membership change has taken that index.
  if (!log_.is_leader() || log_.raft().term() != speculation_->term() ||
      log_.raft().last_index().next() != speculation_->apply_context().index) {
    speculation_->cancel();
  }
  if (!speculation_->is_finished()) {
    state_.time_slicer().begin(context_.clock.now());
    if (!state_.time_slicer().run_or_resume(*speculation_)) {
      return scheduler_.mark_dirty();
    }
    if (!speculation_->is_cancelled()) {
      answer_speculative();
    }
  }
  if (speculation_->is_cancelled() || speculation_->entry().empty()) {
    drop_speculation();
  }
}

// Splits a batch, for example of scripts, after the leader has run it speculatively. The commands
// at the front that changed nothing need no log entry, and get their responses here. The commands
// whose effects are in speculation_->entry() become the next batch to propose.
void WritePath::answer_speculative() {
  ASSERT(speculation_->is_finished() && !speculation_->is_cancelled());
  proposals_.charge_next_batch(speculation_->command_times());
  if (speculation_->is_slow()) {
    must_reorder_ = true;
    preferred_queue_ = Proposals::CommandQueueKind::kWrites;
    prioritize_reads_until_ = context_.clock.now() + speculation_->duration();
    for (size_t ordinal = 0; ordinal < speculation_->command_times().size(); ++ordinal) {
      if (const std::optional<FairnessKey> sender = proposals_.sender_in_next_batch(ordinal)) {
        script_times_.add(sender->user, speculation_->command_times()[ordinal], context_.now);
      }
    }
  }
  std::vector<std::string> answers = speculation_->take_answers();
  proposals_.split_next_batch(answers.size() + speculation_->entry_command_count());
  if (answers.empty()) {
    return;
  }
  record_stall(WriteStallReason::kNone, context_.now);
  proposals_.split_next_batch(answers.size());
  auto answer = answers.begin();
  const bool has_lease = log_.raft().lease_read_index(context_.clock.now()).has_value();
  proposals_.reroute_next_batch(
      [&](const state::BatchCommand& command, state::Done done, Instant deadline) {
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
void WritePath::answer_after_read_index(const state::BatchCommand& command, std::string answer,
                                        state::Done done, Instant deadline) {
  WaitingRead read{
      command.service, state::encode_ready_query({}), {}, context_.clock.now(), deadline};
  read.done = [&rerouter = rerouter_, term = log_.raft().term(), origin = state_.origin(), deadline,
               retry_command = command, body = std::string(command.body),
               answer = std::move(answer), done = std::move(done)](
                  const Status& status, std::string_view, const state::AnswerOrigin&) mutable {
    if (!status.ok()) {
      done(status, {}, origin);
    } else if (rerouter.leader_term(origin.group) == term) {
      done(status, answer, origin);
    } else {
      retry_command.body = body;
      rerouter.reroute_command(origin.group, retry_command, std::move(done), {deadline, false});
    }
  };
  read_path_.queue_for_read_index(std::move(read));
}

void WritePath::drop_speculation() {
  ASSERT(speculation_ == nullptr || speculation_->is_finished(), "its fiber still refers to it");
  speculation_.reset();
  gate_.on_proposed(CacheGate::EntrySource::kBatch,
                    Status(Code::kUnavailable, "the batch has changed"));
  if (proposals_.has_batch()) {
    scheduler_.mark_dirty();
  }
}

}  // namespace quorate::node
