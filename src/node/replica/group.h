// SPDX-License-Identifier: Apache-2.0
// Group: one replica on this node. It drives raft::Node and the GroupMachine, which do no I/O
// themselves. Its components (GroupLog, GroupState, WritePath, ReadPath, ExpiryDriver) own the
// state, and the Group passes events between them.
//
//   commands -> WritePath -\                 /--> messages (PeerOutboxes)
//   messages ---------------+--> GroupLog --+---> entries (WAL) --> on_persisted() --> messages
//   time --> ExpiryDriver -/                 \--> commit --> GroupState --> answers, ReadPath
//
// Everything runs on the node's event loop. Inputs only mark the group as dirty; process_pending()
// then runs once per iteration of the loop (a "turn") and does all pending work. A callback may
// re-enter with a new proposal or query, so the group's state must be consistent before each
// callback.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "meta/load_balancer.h"
#include "node/replica/snapshots.h"
#include "node/replica/turn_scheduler.h"
#include "node/replica/volatile_replica.h"
#include "node/runtime/crash_loop_guard.h"
#include "node/runtime/ticker.h"
#include "node/serving/cache_gate.h"
#include "node/serving/entry_log.h"
#include "node/serving/expiry.h"
#include "node/serving/read_path.h"
#include "node/serving/upcalls.h"
#include "node/serving/write_path.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"
#include "raft/node.h"
#include "raft/types.h"

namespace quorate::node {

// A copy of a replica's status, for status pages, metrics and invariant checks.

struct GroupView {
  GroupId group;
  raft::Role role = raft::Role::kFollower;
  Term term;
  NodeId leader;
  Index commit;
  Index applied;
  Index last_index;
  Index first_index;
  uint64_t digest = 0;  // zero while an entry is partly applied or a command is paused
  bool quiet = false;
  bool has_log_holes = false;
  bool halted = false;  // the replica has stopped applying its log because of an error
  size_t pending_requests = 0;
  size_t machine_bytes = 0;
  raft::Config config;
  Index config_index;
  std::vector<raft::PeerView> peers;  // on the leader only
};

// A long command, such as a script, that has paused to let the event loop run and still blocks its
// group.
struct PausedCommand {
  Instant since;
  state::BatchCommand command;  // its body is valid only until the event loop continues
};

// DivergenceCheck: followers compare their state with their leader's, about once a second.
//
// Equal logs produce equal states, so the check finds nothing in a healthy cluster. It detects
// disks that were rolled back to an older copy. A group that has lost entries may elect a leader in
// a term that it has used before. The new entries then have the same index and term as the lost
// ones, so Raft cannot tell them apart. Only the resulting state differs.
//
// If a replica's state has never matched the leader's since startup, the two logs have diverged in
// this way, and the replica is replaced. If a replica matched earlier and differs now, the cause is
// a memory error or a bug. It is unknown which state is right, so the mismatch is only reported.
//
//   mark = term varint, last index varint, applied index varint, digest u64

// The digest of the leader's state at index `applied`. The leader's log ends at `last_index`.
struct StateDigest {
  Term term;
  Index last_index;
  Index applied;
  uint64_t digest = 0;
};

[[nodiscard]] std::string encode(const StateDigest& digest);
[[nodiscard]] bool decode(std::string_view bytes, StateDigest& digest);

class DivergenceCheck {
 public:
  enum class Verdict : uint8_t { kEqual, kDifferentHistory, kMismatch };

  // `recovered_commit` is the commit index that the replica found on disk at startup. The log of
  // any later leader must be at least that long; expect() uses this to detect lost entries.
  explicit DivergenceCheck(Index recovered_commit) : recovered_commit_(recovered_commit) {}

  // ---- leader -----------------------------------------------------------------------------------
  // Returns true if the leader should now send its digest (a StateDigest) to a follower, because
  // the state has changed or because request_resend() was called.
  [[nodiscard]] bool is_due(Index applied);
  // Makes the leader send its digest a few more times even if the state is unchanged, because a
  // follower may have restarted.
  void request_resend() { resends_left_ = kDigestResends; }

  // ---- follower ---------------------------------------------------------------------------------
  // Saves the leader's digest, to be compared when this replica has applied the same index. Returns
  // false if the leader has lost committed entries: its log ends before the commit index that this
  // replica found on disk at startup.
  [[nodiscard]] bool expect(const StateDigest& digest);
  [[nodiscard]] bool waits_for(Index applied) const { return expected_.applied == applied; }
  // Compares `digest` with the leader's digest that expect() has saved. REQUIRES: waits_for() is
  // true for the digest's index.
  [[nodiscard]] Verdict compare(uint64_t digest);

 private:
  static constexpr int kDigestResends = 5;

  const Index recovered_commit_;
  Index last_digest_index_;
  int resends_left_ = kDigestResends;
  StateDigest expected_;  // `applied` is zero if no mark is pending
  bool has_matched_ = false;
};

// The initial state of a replica: its recovered log, and the state machine and timestamp restored
// from the snapshot that precedes this log.
struct InitialReplicaState {
  raft::RestoredState log;
  std::unique_ptr<state::GroupMachine> machine;
  Stamp stamp;
};

class Group final : public Tickable,
                    private GroupSchedulerHandle,
                    private SnapshotInstaller::Delegate {
 public:
  // Receives the events that concern more than this group.
  class Delegate {
   public:
    // Called when the role, leader, term or configuration of the group has changed.
    virtual void on_group_changed(Group& group) = 0;
    // Called if the group's leader lacks entries that this replica has committed.
    virtual void on_diverged(Group& group) = 0;
    virtual void on_halted(GroupId id, const std::string& reason) = 0;

   protected:
    ~Delegate() = default;
  };
  // References to the rest of the node. Each component of the group receives only the references
  // that it needs.
  struct Dependencies {
    Delegate& delegate;
    GroupLog::Dependencies log;
    TurnScheduler& scheduler;
    const Peers& peers;
    RequestRerouter& rerouter;
    UniqueFunction<std::unique_ptr<CacheGate>(Group&)> make_gate;
  };

  // The state of this replica in the cluster map.
  enum class Placement : uint8_t { kAssigned, kLeaving, kRemoved };

  Group(GroupId id, uint64_t replica_serial, const raft::Options& options,
        InitialReplicaState state, Dependencies dependencies);
  ~Group() override;

  // ---- inputs -----------------------------------------------------------------------------------
  void step(raft::Message&& message, Instant now);
  void step(const raft::SingleAppend& append, NodeId from, Instant now);
  void step(const raft::AppendAck& ack, NodeId from, Instant now);
  void on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after_persist,
                    Instant now);
  void query(WaitingRead read, state::ReadMode mode);
  [[nodiscard]] Status propose_config(const raft::ConfigChange& change);
  // Both functions transfer the leadership. transfer_leadership() first saves the unsaved values of
  // write-back caches, which no other node has; if the backing store does not respond, this node
  // remains the leader. transfer_without_flush() skips that step.
  [[nodiscard]] Status transfer_leadership(NodeId target, bool is_stopping = false);
  [[nodiscard]] Status transfer_without_flush(NodeId target);
  void wake(Instant now);
  // Retries a write that cannot be proposed until other nodes have dropped the affected values from
  // their caches (cache_gate.h). Called, for example, when a node acknowledges an invalidation.
  void retry_blocked_writes();
  void on_link(NodeId peer, bool up, Instant now);
  // Stops applying the log and serving requests; see GroupState::is_halted(). `reason` is a message
  // for the operator.
  void halt(const std::string& reason);
  void halt_at_snapshot(Index index, const Status& failure);
  // A replica halts at a log entry that has crashed the node, to avoid a crash loop. This resumes
  // the replica if its automatic retry is due or its skip is confirmed, and returns true if it did.
  [[nodiscard]] bool retry_after_crashes(Instant now);
  // Succeeds only if this node has never completed the command, and no former member of the group
  // can have. The message of an error has this node as its implicit subject.
  [[nodiscard]] Status check_never_completed(const CommandId& command) const;
  // Takes a snapshot soon, so that the log before it can be dropped.
  void request_snapshot();
  // Starts a snapshot now, if that is possible. Returns true if the group is writing one.
  [[nodiscard]] bool start_snapshot();
  [[nodiscard]] bool is_snapshotting() const { return snapshot_taker_.is_busy(); }
  // Fails all waiting requests. Called before the replica is destroyed.
  void fail_pending_requests();
  void set_placement(Placement placement);

  // On a leader, returns the state digest that followers compare with their own (see
  // DivergenceCheck), or nothing if no comparison is due.
  [[nodiscard]] std::optional<StateDigest> take_state_digest();
  void resend_state_digest() { divergence_check_.request_resend(); }
  void on_state_digest(const StateDigest& digest, NodeId from);

  // ---- time -------------------------------------------------------------------------------------
  void tick(Instant now) override;
  [[nodiscard]] bool wants_ticks() const override;
  [[nodiscard]] Instant next_tick(Instant now) const override;

  // ---- the turn ---------------------------------------------------------------------------------
  // Proposes the waiting batches and handles Raft's output, but applies nothing.
  void process_pending(Instant now);
  // True if apply_committed() would do anything.
  [[nodiscard]] bool has_apply_work(Instant now) const;
  // Applies committed entries and responds to callers. Returns true if work remains for the next
  // iteration of the event loop.
  [[nodiscard]] bool apply_committed(Instant now);
  // Returns true if apply_committed() may be postponed to the next iteration of the event loop, in
  // favour of work that other nodes wait for. It returns true at most twice in a row.
  [[nodiscard]] bool try_defer_apply();
  // Returns what the entries have changed that were applied since the last call.
  [[nodiscard]] state::GroupChanges take_changes();
  // Returns the rates of the requests since the last call, which was `elapsed` ago.
  [[nodiscard]] meta::GroupLoad take_load(Duration elapsed);
  // prefetch() prefetches the memory that process_pending() and apply_committed() will use. That
  // memory is reached through chains of pointers, and a pointer must be fetched before its target
  // can be. So the function is called with the steps 0 to 6, with other work in between.
  static constexpr int kPrefetchSteps = 7;
  // The first step that prefetches for apply_committed().
  static constexpr int kFirstApplyPrefetchStep = 2;
  void prefetch(int step);
  // Set by TurnScheduler while the group's proposals are held back.
  bool are_proposals_held = false;

  // ---- parts and views --------------------------------------------------------------------------
  [[nodiscard]] GroupLog& log() { return log_; }
  [[nodiscard]] WritePath& write_path() { return write_path_; }
  [[nodiscard]] ReadPath& read_path() { return read_path_; }
  [[nodiscard]] CacheGate& cache_gate() { return *cache_gate_; }
  // Returns the replica of this group's volatile group, and creates it if necessary. Returns null
  // unless this node is the leader.
  [[nodiscard]] VolatileReplica* volatile_replica();
  // Returns null if there is no such replica now.
  [[nodiscard]] const GroupState* volatile_state() const {
    return volatile_replica_ == nullptr ? nullptr : &volatile_replica_->state();
  }
  // The number of partitions that a change of the leader would empty.
  [[nodiscard]] size_t count_volatile_partitions() const;
  [[nodiscard]] const GroupState& state() const { return state_; }
  [[nodiscard]] const CrashLoopGuard& crash_guard() const { return crash_guard_; }
  [[nodiscard]] GroupId id() const { return log_.id(); }
  [[nodiscard]] const raft::Node& raft() const { return log_.raft(); }
  [[nodiscard]] const state::GroupMachine& machine() const { return state_.machine(); }
  // Returns false if this replica knows that the request must not make its node unready
  // (timeouts.h). If the timeout may be self-inflicted, only the leader's `true` is final.
  [[nodiscard]] bool timeout_affects_readiness(const TimedOutRequest& request) const;
  [[nodiscard]] bool is_leader() const { return log_.is_leader(); }
  [[nodiscard]] Placement placement() const { return placement_; }
  // False for a replica that has been removed from its group, or is still being filled. Not even
  // an eventual read may use it.
  [[nodiscard]] bool may_serve_reads() const { return is_leader() || is_filled_member(); }
  [[nodiscard]] Index applied() const { return state_.applied(); }
  [[nodiscard]] GroupView view() const;
  [[nodiscard]] std::optional<PausedCommand> paused_command() const;

 private:
  // The implementation of GroupSchedulerHandle.
  void mark_dirty() override { scheduler_.mark_dirty(*this); }
  [[nodiscard]] bool try_hold_proposals() override { return scheduler_.try_hold_proposals(*this); }
  [[nodiscard]] BatchingPolicy& batching_policy() override { return scheduler_.batching_policy(); }

  void step_from(NodeId from, raft::Message message, Instant now);
  void after_step();
  [[nodiscard]] bool is_filled_member() const;
  // Returns the encoded answer to state::kReplicationQuery.
  [[nodiscard]] std::string describe_replication(Index index) const;
  [[nodiscard]] bool wants_compaction() const;
  void handle_readys(Instant now);
  void handle_ready(raft::Ready& ready, Instant now);
  [[nodiscard]] bool apply(Instant now);
  [[nodiscard]] bool apply_entry(const raft::Entry& entry);
  void on_entries_applied(Instant now);
  [[nodiscard]] Status apply_guarded(const raft::Entry& entry, state::AnswerSink* answer_sink);
  [[nodiscard]] Status skip_command(const raft::Entry& entry);
  // Halts the replica if the entry must not be applied now, and returns true if it did.
  [[nodiscard]] bool halt_if_unsafe(const raft::Entry& entry);
  void init_completion_watermark(Instant now);
  void halt_at_entry(const raft::Entry& entry, const Status& failure);
  // Saves the command at which the replica halts in a file. Returns the part of the operator's
  // message that names the command, that file, and the skip file.
  [[nodiscard]] std::string save_halting_command(const raft::Entry& entry,
                                                 const CommandId& command_id);
  void check_divergence();
  void process_volatile(Instant now);
  void record_emptied_partitions();
  void abort_long_command() override;
  void on_restored(const raft::SnapshotMeta& meta, Stamp stamp,
                   const Status& restore_status) override;
  [[nodiscard]] size_t pending_requests() const {
    return write_path_.pending() + read_path_.pending() + expiry_.heartbeats().size();
  }

  Context& context_;
  Delegate& delegate_;
  TurnScheduler& scheduler_;
  Storage& storage_;
  RequestRerouter& rerouter_;
  GroupLog log_;
  GroupState state_;
  CrashLoopGuard crash_guard_;
  const std::unique_ptr<CacheGate> cache_gate_;
  ExpiryDriver expiry_;
  ReadPath read_path_;
  RaftEntryLog entry_log_;
  WritePath write_path_;
  DivergenceCheck divergence_check_;
  // Only on a leader, from its first volatile request.
  std::unique_ptr<VolatileReplica> volatile_replica_;
  uint64_t used_volatile_revision_ = 0;  // the last one of the previous volatile replica
  Instant ticked_at_;
  // The state machine's wake_count() when it was last checked. If the count has changed, an applied
  // entry may unblock clients that are waiting on other nodes.
  uint64_t wake_count_ = 0;
  uint64_t prefetch_hint_ = 0;  // passed from one step of prefetch() to the next
  int apply_deferrals_ = 0;     // how many times in a row apply_committed() has been postponed

  // The members from here on are rarely used, so prefetch() does not prefetch them.
  SnapshotTaker snapshot_taker_;
  SnapshotSender snapshot_sender_;
  SnapshotInstaller snapshot_installer_;
  Placement placement_ = Placement::kAssigned;
  // True until a replica that has begun empty or damaged has caught up with a leader.
  mutable bool is_filling_ = raft().is_suspect();
  Instant role_changed_at_;  // when the role, the leader or the term last changed
};

// ---- prefetching --------------------------------------------------------------------------------

// With fewer groups than this, all of them stay in the CPU caches, so prefetching gains nothing.
inline constexpr size_t kPrefetchGroupsMin = 32;

// Called while group `i` of `count` is processed, to prefetch the groups a few positions ahead.
// `group_at(n)` must return the n-th group, or null.
template <class GroupAt>
void prefetch_for_work(size_t count, size_t i, const GroupAt& group_at) {
  constexpr size_t kNearPrefetchGap = 3;
  constexpr size_t kFarPrefetchGap = 6;
  if (count < kPrefetchGroupsMin) {
    return;
  }
  if (Group* const far_group =
          i + kFarPrefetchGap < count ? group_at(i + kFarPrefetchGap) : nullptr;
      far_group != nullptr) {
    far_group->prefetch(0);
  }
  if (Group* const near_group =
          i + kNearPrefetchGap < count ? group_at(i + kNearPrefetchGap) : nullptr;
      near_group != nullptr) {
    near_group->prefetch(1);
  }
}

}  // namespace quorate::node
