// SPDX-License-Identifier: Apache-2.0
// EntryLog: the log to which a WritePath appends its entries. It is all that differs between the
// writes of a Raft group and those of a volatile group (state/volatile_group.h).
//
//                    an entry is committed when             a batch waits for
//   RaftEntryLog     a majority has it on disk              group commit, followers, snapshots
//   MemoryEntryLog   this node has led since it was added   the settings of the keyspaces
#pragma once

#include <cstdint>
#include <deque>

#include "node/runtime/write_stalls.h"
#include "node/serving/apply_lag_throttle.h"
#include "node/serving/cache_gate.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"

namespace quorate::node {

class Peers;

class EntryLog {
 public:
  struct NextBatch {
    // The batch is small, and no other batch has just been appended whose flush it could share.
    bool may_grow = false;
    // Its scripts have begun to run, so the group can append nothing else before this batch.
    bool has_begun = false;
  };

  // Returns why the batch must not be appended now, or kNone.
  [[nodiscard]] virtual WriteStallReason stall_reason(NextBatch batch, Instant now) = 0;
  // REQUIRES: this node leads the Raft group.
  [[nodiscard]] virtual Result<Index> append(EntrySource source, Buffer payload, Stamp timestamp,
                                             Instant now) = 0;

  [[nodiscard]] virtual Index last_index() const = 0;
  [[nodiscard]] virtual Index commit() const = 0;
  // True if the machine has applied all entries of earlier leaders.
  [[nodiscard]] virtual bool has_applied_earlier_terms() const = 0;

 protected:
  ~EntryLog() = default;
};

class RaftEntryLog final : public EntryLog {
 public:
  RaftEntryLog(Context& context, const Peers& peers, GroupSchedulerHandle& scheduler, GroupLog& log,
               const GroupState& state)
      : context_(context), peers_(peers), scheduler_(scheduler), log_(log), state_(state) {}

  WriteStallReason stall_reason(NextBatch batch, Instant now) override;
  Result<Index> append(EntrySource source, Buffer payload, Stamp timestamp, Instant now) override;
  Index last_index() const override { return log_.raft().last_index(); }
  Index commit() const override { return log_.commit(); }
  bool has_applied_earlier_terms() const override {
    return log_.raft().term_at(state_.applied()) == log_.raft().term();
  }

  // The groups of a node propose together, in rounds, to share syncs and frames (BatchingPolicy in
  // batching_policy.h). Returns true once this group has applied the entry that it proposed in its
  // round. The caller must call leave_batching_round() then, and whenever the replica's role
  // changes.
  [[nodiscard]] bool is_batching_round_over() const {
    return batching_round_ != 0 && state_.applied() >= batching_round_end_index_;
  }
  void leave_batching_round();
  [[nodiscard]] ApplyLagThrottle& flow_control() { return flow_control_; }

 private:
  void check_followers(Instant now);
  void charge_throttle(size_t bytes, Instant now);

  Context& context_;
  const Peers& peers_;
  GroupSchedulerHandle& scheduler_;
  GroupLog& log_;
  const GroupState& state_;
  // The state of the write rate limiter. Each proposed batch advances this time by its size divided
  // by the rate, and batches wait while it is too far in the future.
  Instant rate_limit_time_;
  ApplyLagThrottle flow_control_;
  // The replication round that this group has joined (see BatchingPolicy), or zero.
  uint64_t batching_round_ = 0;
  Index batching_round_end_index_;  // the group leaves the round when this index is applied
};

// It keeps each entry only until that entry is applied.
class MemoryEntryLog final : public EntryLog {
 public:
  // `state` is that of the volatile group. The contexts of the ReadIndex requests are numbered from
  // `last_round` + 1.
  MemoryEntryLog(GroupLog& log, const GroupState& state, uint64_t last_round)
      : log_(log),
        state_(state),
        last_index_(state.applied()),
        commit_(last_index_),
        last_round_(last_round) {}

  WriteStallReason stall_reason(NextBatch batch, Instant now) override;
  Result<Index> append(EntrySource source, Buffer payload, Stamp timestamp, Instant now) override;
  Index last_index() const override { return last_index_; }
  Index commit() const override { return commit_; }
  bool has_applied_earlier_terms() const override { return true; }

  // Commits all entries under the leader's lease, or else starts a ReadIndex round for them.
  // REQUIRES: `now` was read after the last append().
  void try_commit(Instant now);
  // Returns true if the result has committed entries.
  [[nodiscard]] bool on_read_index(const raft::ReadIndexResult& result);
  // The reference is valid until pop_front(). REQUIRES: an entry is not applied yet.
  [[nodiscard]] const raft::Entry& front() const { return entries_.front(); }
  void pop_front() { entries_.pop_front(); }

 private:
  GroupLog& log_;
  const GroupState& state_;
  std::deque<raft::Entry> entries_;
  Index last_index_;
  Index commit_;
  uint64_t last_round_;
  Index round_index_;  // the last entry that the round in flight commits; zero if there is no round
};

}  // namespace quorate::node
