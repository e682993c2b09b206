// SPDX-License-Identifier: Apache-2.0
// Group: one replica on this node. It drives the pure raft::Node and the pure GroupMachine, and
// does the logging, sending, applying and answering for them.
//
//   proposals --\                         /--> messages (outbox)
//   messages  ---> raft::Node --> Ready ---+--> entries, state (WAL) --> persisted() --> messages
//   time      --/                         \--> commit --> GroupMachine --> answers
//
// Everything runs on one shard's loop. Inputs only mark the group dirty; work() runs once per turn
// and does everything that has become possible. A callback may call back with a new proposal or
// query, so work() keeps its own state consistent before each callback.
#pragma once

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "node/cache_gate.h"
#include "node/group_time.h"
#include "node/handover.h"
#include "node/options.h"
#include "node/proposals.h"
#include "node/reads.h"
#include "node/shell.h"
#include "node/slices.h"
#include "node/snapshots.h"
#include "node/state_check.h"
#include "node/ticks.h"
#include "node/trial.h"
#include "node/views.h"
#include "raft/node.h"
#include "state/group_machine.h"
#include "state/leases.h"
#include "state/proposer.h"

namespace quorate::node {

// The initial state of a replica: its recovered log, and the machine at the log's snapshot.
struct ReplicaState {
  raft::Restored log;
  std::unique_ptr<service::GroupMachine> machine;
  Stamp stamp;
};

class Group final : public Ticked {
 public:
  Group(GroupId id, uint64_t birth, const raft::Options& options, ReplicaState state, Shell& shell);
  ~Group();
  Group(const Group&) = delete;
  Group& operator=(const Group&) = delete;

  // ---- inputs -----------------------------------------------------------------------------------
  void step(raft::Message&& message, Instant now);
  void step(const raft::SingleAppend& append, NodeId from, Instant now);
  void step(const raft::Acknowledgement& answer, NodeId from, Instant now);
  void tick(Instant now) override;
  void propose(const service::Command& command, service::Done done, Instant deadline);
  void query(WaitingRead read, service::ReadMode mode);
  // A linearizable query that renews the leases of the clients that it names. Before: leads().
  void heartbeat(WaitingRead beat);
  [[nodiscard]] service::LocalRead read_here(service::ServiceId service, service::ReadMode mode);
  // The machine in its present state, for the node's own statistics. Not for reads of clients.
  [[nodiscard]] service::LocalRead look(service::ServiceId service);
  [[nodiscard]] Status propose_config(const raft::ConfigChange& change);
  // Asks another node to lead. transfer() first saves the cached values that only this node has; if
  // the store behind them does not answer, this node stays the leader.
  [[nodiscard]] Status transfer(NodeId target);
  [[nodiscard]] Status transfer_at_once(NodeId target);
  void campaign();
  void wake(Instant now);
  // Another node has dropped cached answers: an entry that waits for that may pass.
  void go_on();
  [[nodiscard]] CacheGate& cache_gate() { return gate_; }
  void on_link(NodeId peer, bool up, Instant now);
  void on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after,
                    Instant now);

  // The mark with which the followers compare their machines; nothing if no comparison is due.
  [[nodiscard]] std::optional<StateMark> state_mark();
  void repeat_state_mark() { state_check_.repeat(); }
  void on_state_mark(const StateMark& mark, NodeId from);

  void set_timing(const raft::Timing& timing) { raft_.set_timing(timing); }
  // Its mark as a suspect was removed from the disk.
  void on_trusted() { raft_.on_trusted(); }

  // The replica is removed. Other replicas can answer its reads; all other waiting callers are
  // notified.
  [[nodiscard]] std::vector<WaitingRead> take_reads() { return reads_.take_all(); }
  void abandon();

  // It was the leader, and does not know yet whether its last proposals are committed; see
  // Proposals.
  [[nodiscard]] bool outcome_open() const { return !leads() && proposals_.outcome_open(); }
  void overtake() { proposals_.overtake(); }

  // ---- the turn ---------------------------------------------------------------------------------
  // Steps everything that waits, but applies nothing.
  void work(Instant now);
  // True if settle() would do anything.
  [[nodiscard]] bool wants_settle(Instant now) const;
  // Applies committed entries, and answers. True if there is more to do at once.
  [[nodiscard]] bool settle(Instant now);
  // True if settle() may yield, for a few turns, to work that other nodes wait for.
  [[nodiscard]] bool may_settle_later();
  // Prefetches the memory that settle() will use, in steps 0 to 6 with other work between them.
  static constexpr int kFetchSteps = 7;
  static constexpr int kFetchToApply = 2;  // from this step on: what only applying looks at
  void fetch_ahead(int step);
  bool waits = false;  // its proposals are held; Turns sets it

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] GroupId id() const { return id_; }
  [[nodiscard]] const raft::Node& raft() const { return raft_; }
  [[nodiscard]] const service::GroupMachine& machine() const { return *machine_; }
  [[nodiscard]] bool leads() const { return raft_.role() == raft::Role::kLeader; }
  [[nodiscard]] Index applied() const { return applied_; }
  // A snapshot is replacing the machine, which is incomplete meanwhile.
  [[nodiscard]] bool is_rebuilding() const { return installer_.busy(); }
  // A command has paused, or a trial is open: the machine is in a state that nobody may see.
  [[nodiscard]] bool is_occupied() const { return slices_.is_paused(); }
  // True if the machine is exactly at applied().
  [[nodiscard]] bool is_between_entries() const { return in_entry_ == 0 && !is_occupied(); }
  // A committed entry or a snapshot is of a newer release, or does not decode. The replica applies
  // nothing more, serves nothing and does not lead, until its process restarts with a release that
  // knows the entry. It still votes and stores the log, so the group keeps its majority.
  [[nodiscard]] bool is_halted() const { return halted_; }
  // `why` is a message for the operator.
  void halt(const std::string& why);
  [[nodiscard]] size_t pending() const {
    return proposals_.pending() + reads_.pending() + beats_.size();
  }
  [[nodiscard]] bool wants_ticks() const override;
  // The time at which tick() must be called next, unless something happens to the group before.
  [[nodiscard]] Instant next_tick(Instant now) const override;
  [[nodiscard]] GroupView view() const;

 private:
  friend class SnapshotTaker;
  friend class SnapshotSender;
  friend class SnapshotInstaller;

  void propose_batch(Instant now);
  // False if the next batch has to wait.
  [[nodiscard]] bool propose_next(Instant now);
  [[nodiscard]] Result<Index> propose(Buffer payload, Stamp at, Instant now);
  [[nodiscard]] bool may_begin_trial() const;
  // Lets the trial run for a slice, and drops it if nothing is left of it to propose.
  void advance_trial();
  void answer_tried();
  void answer_after_round(const service::BatchCommand& command, std::string answer,
                          service::Done done, Instant deadline);
  void drop_trial();
  // Ends a paused command or a trial at once, because the machine is about to be given up.
  void stop_work();
  void sweep_proposals(Instant now);
  void step_from(NodeId from, raft::Message message, Instant now);
  void propose_due(Instant now);
  void pass_due(Stamp time, Instant now);
  void note_due();
  void tend_handover(Instant now);
  void take_beats();
  void refuse_beats();
  // True if an expiry command is on its way, or waits to pass.
  [[nodiscard]] bool is_expiring() const { return !due_index_.none() || !due_payload_.empty(); }
  // True if the machine has something that will become due, and no command for it is on its way
  // yet.
  [[nodiscard]] bool awaits_due() const;
  void leave_round();
  void handle_readys(Instant now);
  void handle(raft::Ready& ready, Instant now);
  void log(const raft::Ready& ready);
  void log(const raft::SingleAppend& append, const raft::Duties& duties);
  void send(std::span<const raft::Message> messages);
  void answer_log_reads(Instant now);
  void finish_read(const raft::ReadReady& ready);

  [[nodiscard]] bool apply(Instant now);
  void take_back_displaced();
  void compare_state();
  // False if the entry halted the replica, or was applied only in part.
  [[nodiscard]] bool apply_entry(const raft::Entry& entry);
  [[nodiscard]] bool apply_commands(const raft::Entry& entry, bool is_ours);
  // True if the replica has a machine, though perhaps in the middle of an entry, or occupied.
  [[nodiscard]] bool is_whole() const { return !witness_ && !halted_ && !installer_.busy(); }
  void tell_news(Instant now);
  // Reads the next committed entries back from the WAL, where raft no longer holds them.
  [[nodiscard]] bool read_for_replay(Instant now);
  void on_unreadable(Index index, const Status& status, Instant now);

  // The staleness of a read of this replica; nothing if the mode needs a read point first.
  [[nodiscard]] std::optional<Duration> staleness_for(service::ReadMode mode, Instant now) const;
  void ask_read_round(Instant turn_began);
  bool serve_reads();
  void serve(WaitingRead& read, Duration staleness);
  [[nodiscard]] service::Origin origin(Duration staleness) const;
  [[nodiscard]] Stamp time_at(Instant now) const {
    return std::max(stamp_, time_.at(shell_.clock.wall_at(now), now));
  }
  // The time with which this replica stamps entries as the leader.
  [[nodiscard]] Stamp leader_time(Instant now) {
    shell_.clock.settle();
    return time_at(now);
  }
  void maybe_snapshot(Instant now);
  // The size of the state, in memory or as a snapshot, whichever is larger.
  [[nodiscard]] uint64_t state_bytes() const;
  [[nodiscard]] bool hole_stays(Instant now);

  const GroupId id_;
  const uint64_t birth_;
  bool witness_ = false;
  bool halted_ = false;
  Shell& shell_;
  raft::Node raft_;
  Index applied_;
  Index commit_;

  std::unique_ptr<service::GroupMachine> machine_;
  Proposals proposals_;
  Reads reads_;
  Slices slices_;
  std::unique_ptr<Trial> trial_;  // of the next batch, until its entry is proposed
  bool due_went_first_ = false;   // an expiry command has been proposed since the last trial
  Stamp stamp_;                   // newest applied; entries' stamps are raised to it
  GroupTime time_;
  Index due_index_;         // an expiry command is on its way; none: no
  Stamp next_due_;          // of the machine, as of applied_
  bool due_known_ = false;  // next_due_ is up to date
  Instant due_again_;       // all that is due was heard; not to be looked at before
  service::Leases leases_;
  Handover handover_;
  std::vector<WaitingRead> beats_;  // that wait for an expiry command or for the machine
  uint64_t news_ = 0;               // of the machine, as the followers were told
  uint64_t fetch_hint_ = 0;         // of one step of fetch_ahead() for the next
  int settle_waits_ = 0;            // turns for which settle() has been put off
  uint32_t in_entry_ = 0;           // commands of the next entry that are applied already
  uint64_t round_ = 0;              // of the node that this group is a member of; zero: none
  Index round_end_;                 // ... until this is applied
  StateCheck state_check_;
  Instant hole_seen_ = Instant::never();  // an applied entry is lost since then
  std::vector<raft::Entry> replay_;       // read and not applied yet, the next one last
  Duration applying_;                     // what was applied since the newest snapshot took so long

  std::vector<raft::LogRead> log_reads_;  // for the next turn

  // Few turns use the members from here on (see fetch_ahead), except to see whether a snapshot is
  // being installed.
  SnapshotInstaller installer_;
  SnapshotTaker taker_;
  SnapshotSender sender_;
  CacheGate gate_;
  Buffer due_payload_;  // an expiry command that waits at the gate
};

// ---- what a turn fetches ahead ------------------------------------------------------------------

// With fewer groups, the processor's caches keep them from one turn to the next.
inline constexpr size_t kWorthFetching = 32;

// Prefetches the memory that the next groups will use. `at(n)` is the n-th of `count`, or null.
template <class At>
void look_ahead_to_work(size_t count, size_t i, const At& at) {
  constexpr size_t kNear = 3;
  constexpr size_t kFar = 6;
  if (count < kWorthFetching) {
    return;
  }
  if (Group* const far = i + kFar < count ? at(i + kFar) : nullptr; far != nullptr) {
    far->fetch_ahead(0);
  }
  if (Group* const near = i + kNear < count ? at(i + kNear) : nullptr; near != nullptr) {
    near->fetch_ahead(1);
  }
}

}  // namespace quorate::node
