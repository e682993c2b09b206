// SPDX-License-Identifier: Apache-2.0
// WritePath: the write scheduler of one group, durable or volatile. On the leader, it turns
// commands into the entries of an EntryLog, and returns the results to their callers (proposals.h).
//
//   batch --> speculative? --> wait until the log is applied --> speculate --> cache gate --> log
//                  \-- no -----------------------------------------------------^  ^
//   expiry command ---------------------------------------------------------------/
//
// A speculative batch, such as one with a script, runs on the leader before it is proposed. The
// cache gate delays a write until no node can serve the old value from its cache.
// prepare_batch() has all the reasons for which a batch waits.
//
// Every replica would halt at a command that does not decode, so the leader appends none. It checks
// the commands of clients and peers, the effects of scripts, and its own expiry commands.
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
#include <utility>
#include <variant>

#include "node/runtime/write_stalls.h"
#include "node/serving/cache_gate.h"
#include "node/serving/claim_arbiter.h"
#include "node/serving/entry_log.h"
#include "node/serving/expiry.h"
#include "node/serving/proposals.h"
#include "node/serving/read_path.h"
#include "node/serving/speculative_executor.h"
#include "node/serving/timeouts.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"

namespace quorate::node {

class WritePath final : private state::AnswerSink {
 public:
  // The other components of the same replica.
  struct Dependencies {
    GroupSchedulerHandle& scheduler;
    const GroupLog& raft_log;  // decides the leadership, also that of a volatile group
    EntryLog& log;
    GroupState& state;
    WriteGate& gate;
    ExpiryDriver& expiry;
    ReadPath& read_path;
  };

  WritePath(Context& context, RequestRerouter& rerouter, const Dependencies& deps)
      : context_(context),
        rerouter_(rerouter),
        scheduler_(deps.scheduler),
        raft_log_(deps.raft_log),
        log_(deps.log),
        state_(deps.state),
        gate_(deps.gate),
        expiry_(deps.expiry),
        read_path_(deps.read_path),
        proposals_(deps.state.origin().group, context.options.id) {}

  // ---- requests ---------------------------------------------------------------------------------
  // Adds the command to the batch that is being collected. Each batch becomes one log entry.
  void add(const state::Command& command, state::Done&& done, Instant deadline);
  // Clients send heartbeats to keep their leases alive, such as that of a lock owner. This renews
  // the leases listed in a heartbeat, and answers it like a linearizable query. REQUIRES: this node
  // is the leader.
  void heartbeat(WaitingRead heartbeat);
  // Handles state::kStopSpeculationQuery, and returns its encoded answer.
  [[nodiscard]] std::string stop_speculation();

  // ---- proposing --------------------------------------------------------------------------------
  // Proposes the queued batches in order, until one has to wait.
  void propose_batches(Instant now);
  // Fails the requests whose deadline has passed, and schedules the work that has waited for time.
  void tick(Instant now);

  // ---- applying ---------------------------------------------------------------------------------
  // Must be called before each call of GroupState::apply(), even if one long entry needs several
  // calls. Returns null unless this replica proposed the entry. A non-null sink passes the entry's
  // results to the waiting callers; in that case, call end_entry() once the entry is fully applied.
  [[nodiscard]] state::AnswerSink* begin_entry(const raft::Entry& entry);
  void end_entry();
  // Must be called after each time slice of applying. `has_more` tells whether the slice has ended
  // before all committed entries were applied. It serves the reads and heartbeats that have waited
  // for the entries, and proposes an expiry command if anything has expired. Returns true if the
  // group has work for the next iteration of the event loop.
  [[nodiscard]] bool end_apply_slice(bool has_more, Instant now);

  // ---- the end of the state or the replica ------------------------------------------------------
  // Aborts a paused command or script, and discards a speculative execution. The machine is
  // unusable afterwards if a logged command was paused.
  void abort();
  // Sends every command that has had no effect to the next leader, and fails the others.
  // REQUIRES: no entry will be applied any more, on any node.
  void reroute_all();
  // Fails every command that has no result yet.
  void fail_all();

  // ---- views ------------------------------------------------------------------------------------
  // False while the next index of the log is reserved for a batch with scripts.
  [[nodiscard]] bool is_idle() const { return std::holds_alternative<Idle>(phase_); }
  // Returns the speculative execution that has paused, or null. No entry may be applied meanwhile.
  [[nodiscard]] SpeculativeExecutor* paused_speculation() const {
    const Speculating* const speculating = std::get_if<Speculating>(&phase_);
    return speculating == nullptr ? nullptr : speculating->executor.get();
  }
  // True if this replica has spent much of the last seconds on applying long commands, or on the
  // scripts of users other than `user`, and little on the scripts of `user`.
  [[nodiscard]] bool is_saturated_by_others(uint32_t user, Instant now) const;
  [[nodiscard]] Proposals& proposals() { return proposals_; }
  [[nodiscard]] size_t pending() const { return proposals_.pending() + claims_.held_count(); }
  // Returns the number of commands that were accepted since the last call.
  [[nodiscard]] uint64_t take_command_count() { return std::exchange(command_count_, 0); }
  // True if this replica has lost the leadership and does not yet know whether its last proposals
  // were committed.
  [[nodiscard]] bool has_unresolved_proposals() const {
    return !raft_log_.is_leader() && proposals_.has_unresolved();
  }

 private:
  // The oldest batch passes through these phases if it is speculative. Only the phase Idle allows
  // another entry, because the effects of a script are only valid for the state on which it ran.
  //
  //   Idle --> Speculating --> Speculated --> Idle, when the effects are proposed
  //                 \--> Idle, if there are no effects, or the execution was cancelled
  struct Idle {};
  struct Speculating {  // the execution has paused at the end of a time slice
    std::unique_ptr<SpeculativeExecutor> executor;
  };
  struct Speculated {  // its effects wait for group commit or for the cache gate
    std::unique_ptr<SpeculativeExecutor> executor;
  };

  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override;
  [[nodiscard]] bool is_removing_itself() const;
  // Gets the oldest batch ready to be proposed. Returns why it must wait, or kNone. `is_first` is
  // false if a batch has just been proposed, whose flush this one can share.
  [[nodiscard]] WriteStallReason prepare_batch(bool is_first, Instant now);
  // Proposes the prepared batch. Returns false if the log has refused it.
  [[nodiscard]] bool propose_batch(Instant now, size_t& proposed_bytes);
  // Fails if the entry that a speculative execution has produced does not decode.
  [[nodiscard]] Status check_effects(std::string_view payload);
  // Logs and counts the refusal of a command, and returns the error for its client.
  [[nodiscard]] Status report_undecodable(const Status& cause);
  void propose_expiry(Instant now);
  void fail_expired(Instant now);
  void retry_held_commands(Instant now);
  // Moves the held commands to `proposals_`, to be failed or rerouted with the others.
  void stop_holding_commands();
  void reroute_unproposed();
  void reroute_displaced();
  void record_stall(WriteStallReason reason, Instant now);
  void record_apply_slice(bool has_more, Instant now);
  [[nodiscard]] std::string_view next_payload();
  // Returns true if the order is final and a batch is left.
  [[nodiscard]] bool reorder_batches();
  [[nodiscard]] bool may_begin_speculation() const;
  void begin_speculation(Instant now);
  // Runs the execution for one time slice, and enters the next phase if it has ended.
  // REQUIRES: the phase is Speculating.
  void advance_speculation();
  [[nodiscard]] bool is_outdated(const SpeculativeExecutor& executor) const;
  void answer_speculative(SpeculativeExecutor& executor);
  void answer_after_read_index(const state::Command& command, std::string answer, state::Done done,
                               Instant deadline);
  // Undoes the preparation of the oldest batch. REQUIRES: the phase is not Speculating.
  void reset_batch();

  Context& context_;
  RequestRerouter& rerouter_;
  GroupSchedulerHandle& scheduler_;
  const GroupLog& raft_log_;
  EntryLog& log_;
  GroupState& state_;
  WriteGate& gate_;
  ExpiryDriver& expiry_;
  ReadPath& read_path_;
  uint64_t command_count_ = 0;
  Proposals proposals_;
  WriteStalls::Stopwatch stall_stopwatch_{context_.write_stalls};
  std::variant<Idle, Speculating, Speculated> phase_;
  // An expiry command was proposed since the last speculation.
  bool expiry_since_speculation_ = false;
  // The next batch waits for a slow follower, or for snapshots to catch up with the log.
  bool is_throttled_ = false;
  bool must_reorder_ = false;  // set after a slow script or a long write
  // kWrites if a slow script ran last.
  Proposals::CommandQueueKind preferred_queue_ = Proposals::CommandQueueKind::kScripts;
  // After a slow speculative execution, the waiting reads may take as long before the next begins.
  Instant prioritize_reads_until_;
  // Since when every time slice has left committed entries unapplied; never() if the last did not.
  Instant apply_backlog_since_ = Instant::never();
  // The end of the last time slice, if it has left a long command paused; otherwise never().
  Instant paused_at_ = Instant::never();
  Instant saturated_until_;  // see is_saturated_by_others()
  TimePerUser script_times_;
  ClaimArbiter claims_;
};

}  // namespace quorate::node
