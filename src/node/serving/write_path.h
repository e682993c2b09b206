// SPDX-License-Identifier: Apache-2.0
// WritePath: turns the commands of one group into entries on its leader, and returns the results to
// their callers (proposals.h).
//
//   batch --> speculative? --> wait until the log is applied --> speculate --> cache gate --> Raft
//                  \-- no -----------------------------------------------------^  ^
//   expiry command ---------------------------------------------------------------/
//
// A speculative batch, such as one with a script, runs on the leader before it is proposed. The
// cache gate delays a write until no node can serve the old value from its cache.
// prepare_batch() has all the reasons for which a batch waits.
//
// The leader proposes nothing while it is behind with applying (backpressure). A logged command
// cannot be cancelled, not even by a restart, so the backlog of slow commands must stay out of the
// log. The waiting commands then share an entry, which has a single work limit, or they time out.
// After a slow script, the waiting scripts go behind the other commands, and those of the same user
// go last (fair_queue.h). So an ordinary write or another user's script normally waits for only one
// slow script, however many are queued. After a long write, the waiting scripts go first.
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "base/assert.h"
#include "node/runtime/write_stalls.h"
#include "node/serving/apply_lag_throttle.h"
#include "node/serving/cache_gate.h"
#include "node/serving/expiry.h"
#include "node/serving/proposals.h"
#include "node/serving/read_path.h"
#include "node/serving/speculative_executor.h"
#include "node/serving/timeouts.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"

namespace quorate::node {

class Peers;

class WritePath final : private state::AnswerSink {
 public:
  // The other components of the same Group.
  struct Dependencies {
    GroupSchedulerHandle& scheduler;
    GroupLog& log;
    GroupState& state;
    CacheGate& gate;
    ReadPath& read_path;
  };

  WritePath(Context& context, const Peers& peers, RequestRerouter& rerouter,
            const Dependencies& deps)
      : context_(context),
        peers_(peers),
        rerouter_(rerouter),
        scheduler_(deps.scheduler),
        log_(deps.log),
        state_(deps.state),
        gate_(deps.gate),
        read_path_(deps.read_path),
        proposals_(deps.log.id(), context.options.id) {}

  // ---- proposing --------------------------------------------------------------------------------
  // Adds the command to the batch that is being collected. Each batch becomes one log entry.
  void add(const state::Command& command, state::Done&& done, Instant deadline);
  // Proposes the queued batches in order, until one has to wait.
  void propose_batches(const ExpiryDriver& expiry, Instant now);
  // Proposes an expiry command if anything has expired.
  void propose_expiry(ExpiryDriver& expiry, Instant now);
  // True if the next batch is delayed because a replica cannot write snapshots as fast as its log
  // grows (SnapshotWriteThrottle), or because a follower is behind with applying
  // (ApplyLagThrottle).
  [[nodiscard]] bool is_throttled() const { return is_throttled_; }
  // Fails the commands whose deadline has passed.
  void fail_expired(Instant now);

  // ---- applying ---------------------------------------------------------------------------------
  // Must be called before each call of GroupState::apply(), even if one long entry needs several
  // calls. Returns null unless this replica proposed the entry. A non-null sink passes the entry's
  // results to the waiting callers; in that case, call end_entry() once the entry is fully applied.
  [[nodiscard]] state::AnswerSink* begin_entry(const raft::Entry& entry);
  void end_entry();
  // Must be called after each time slice of applying. `has_more` tells whether the slice has ended
  // before all committed entries were applied.
  void end_apply_slice(bool has_more, Instant now);
  // True if this replica has spent much of the last seconds on applying long commands, or on the
  // scripts of users other than `user`, and little on the scripts of `user`.
  [[nodiscard]] bool is_saturated_by_others(uint32_t user, Instant now) const;
  // The groups of a node propose together, in rounds, to share syncs and frames (BatchingPolicy in
  // batching_policy.h). Returns true once this group has applied the entry that it proposed in its
  // round. The caller must call leave_batching_round() then, and whenever the replica's role
  // changes.
  [[nodiscard]] bool is_batching_round_over() const {
    return batching_round_ != 0 && state_.applied() >= batching_round_end_index_;
  }
  void leave_batching_round();
  [[nodiscard]] Proposals& proposals() { return proposals_; }
  [[nodiscard]] ApplyLagThrottle& flow_control() { return flow_control_; }
  [[nodiscard]] size_t pending() const { return proposals_.pending(); }
  // True if this replica has lost the leadership and does not yet know whether its last proposals
  // were committed.
  [[nodiscard]] bool has_unresolved_proposals() const {
    return !log_.is_leader() && proposals_.has_unresolved();
  }

  // ---- speculation ------------------------------------------------------------------------------
  [[nodiscard]] bool may_begin_speculation(const ExpiryDriver& expiry) const;
  // The leader runs a batch with a script before proposing it (speculative_executor.h). Returns
  // that execution, or null if none has started. It exists until it is proposed or discarded.
  [[nodiscard]] SpeculativeExecutor* speculation() const { return speculation_.get(); }
  // Discards speculation(). If it is paused in the middle of a command, call
  // GroupState::abort_paused_command() first to abort that command.
  void reset_speculation() {
    ASSERT(!state_.has_paused_command());
    speculation_.reset();
  }

 private:
  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override;
  [[nodiscard]] bool is_removing_itself() const;
  // Gets the oldest batch ready to be proposed. Returns why it must wait, or kNone. `is_first` is
  // false if a batch has just been proposed, whose flush this one can share.
  [[nodiscard]] WriteStallReason prepare_batch(const ExpiryDriver& expiry, bool is_first,
                                               Instant now);
  // Proposes the prepared batch. Returns false if Raft has refused it.
  [[nodiscard]] bool propose_batch(Instant now, size_t& proposed_bytes);
  void record_stall(WriteStallReason reason, Instant now);
  [[nodiscard]] std::string_view next_payload();
  // Returns true if the order is final and a batch is left.
  [[nodiscard]] bool reorder_batches();
  [[nodiscard]] bool must_wait_for_follower(Instant now);
  void check_followers(Instant now);
  void charge_throttle(size_t bytes, Instant now);
  // Runs the first time slice. Returns false if the execution has already been discarded.
  [[nodiscard]] bool begin_speculation(Instant now);
  // Continues to execute the next batch ahead of its proposal (see speculation()), for one time
  // slice. The execution is discarded if it was cancelled, or has finished with nothing to log.
  void advance_speculation();
  void answer_speculative();
  void answer_after_read_index(const state::BatchCommand& command, std::string answer,
                               state::Done done, Instant deadline);
  void drop_speculation();

  Context& context_;
  const Peers& peers_;
  RequestRerouter& rerouter_;
  GroupSchedulerHandle& scheduler_;
  GroupLog& log_;
  GroupState& state_;
  CacheGate& gate_;
  ReadPath& read_path_;
  Proposals proposals_;
  WriteStalls::Stopwatch stall_stopwatch_{context_.write_stalls};
  std::unique_ptr<SpeculativeExecutor> speculation_;
  // An expiry command was proposed since the last speculation.
  bool expiry_since_speculation_ = false;
  bool is_throttled_ = false;
  bool must_reorder_ = false;  // set after a slow script or a long write
  // kWrites if a slow script ran last.
  Proposals::CommandQueueKind preferred_queue_ = Proposals::CommandQueueKind::kScripts;
  // After a slow speculative execution, the waiting reads may take as long before the next begins.
  Instant prioritize_reads_until_;
  // The state of the write rate limiter. Each proposed batch advances this time by its size divided
  // by the rate, and batches wait while it is too far in the future.
  Instant rate_limit_time_;
  ApplyLagThrottle flow_control_;
  // Since when every time slice has left committed entries unapplied; never() if the last did not.
  Instant apply_backlog_since_ = Instant::never();
  // The end of the last time slice, if it has left a long command paused; otherwise never().
  Instant paused_at_ = Instant::never();
  Instant saturated_until_;  // see is_saturated_by_others()
  TimePerUser script_times_;
  // The replication round that this group has joined (see BatchingPolicy), or zero.
  uint64_t batching_round_ = 0;
  Index batching_round_end_index_;  // the group leaves the round when this index is applied
};

}  // namespace quorate::node
