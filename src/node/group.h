// SPDX-License-Identifier: Apache-2.0
// Group: one replica on this node. It drives the pure raft::Node and the pure GroupMachine. Its
// parts own the state; the group passes events between them.
//
//   commands --> Writes ---\                 /--> messages (PeerOutboxes)
//   messages ---------------+--> GroupLog --+---> entries (WAL) --> on_persisted() --> messages
//   time ------> Expiry ---/                 \--> commit --> GroupState --> answers, Queries
//
// Everything runs on the node's event loop. Inputs only mark the group dirty; work() runs once per
// turn and does all pending work. A callback may re-enter with a new proposal or query, so the
// group's state must be consistent before each callback.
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
#include "node/cache_gate.h"
#include "node/crash_guard.h"
#include "node/expiry.h"
#include "node/group_log.h"
#include "node/group_state.h"
#include "node/queries.h"
#include "node/snapshots.h"
#include "node/ticks.h"
#include "node/writes.h"
#include "raft/node.h"
#include "raft/types.h"

namespace quorate::node {

// A copy of a replica's status, for status pages, metrics and checkers.

struct GroupView {
  GroupId group;
  raft::Role role = raft::Role::kFollower;
  Term term;
  NodeId leader;
  Index commit;
  Index applied;
  Index last;
  Index first;
  uint64_t digest = 0;  // zero during a long command or a speculation
  bool quiet = false;
  bool holes = false;
  bool halted = false;  // see GroupState::is_halted()
  size_t pending = 0;
  size_t machine_bytes = 0;
  raft::Config config;
  Index config_index;
  std::vector<raft::PeerView> peers;  // on the leader only
};

// A command that has occupied its group for more than one turn.
struct PausedCommand {
  Instant since;
  state::BatchCommand command;  // its body is valid until the next turn
};

// StateCheck: followers compare their state with their leader's, about once a second.
//
// Equal logs produce equal states, so the check finds nothing in a healthy cluster. It detects
// disks that were rolled back to an older copy. A group that has lost entries may elect a leader in
// a term that it has used before. The new entries then have the same index and term as the lost
// ones, so Raft cannot tell them apart. Only the resulting state differs.
//
// A replica that has differed since its start has such a log, and is replaced. If a replica matched
// earlier and differs now, the cause is a memory error or a bug. It is unknown which state is
// right, so the mismatch is only reported.
//
//   mark = term varint, last index varint, applied index varint, digest u64

// The digest of the leader's state at index `applied`. The leader's log ends at `last`.
struct StateMark {
  Term term;
  Index last;
  Index applied;
  uint64_t digest = 0;
};

[[nodiscard]] std::string encode(const StateMark& mark);
[[nodiscard]] bool decode(std::string_view bytes, StateMark& mark);

class StateCheck {
 public:
  enum class Verdict : uint8_t { kEqual, kOtherHistory, kMismatch };

  // `recovered` is the commit index at which the replica started. Every later leader must have it.
  explicit StateCheck(Index recovered) : recovered_(recovered) {}

  // ---- leader -----------------------------------------------------------------------------------
  // True if the leader should send a mark to its followers now.
  [[nodiscard]] bool is_due(Index applied);
  // Sends the next few marks even if the state is unchanged, because a follower may have restarted.
  void repeat() { repeats_ = kRepeats; }

  // ---- follower ---------------------------------------------------------------------------------
  // Saves the mark for comparison. Returns false if the leader's log ends before `recovered`.
  [[nodiscard]] bool expect(const StateMark& mark);
  [[nodiscard]] bool waits_for(Index applied) const { return expected_.applied == applied; }
  // Compares `digest` with the saved mark. REQUIRES: waits_for() is true for the digest's index.
  [[nodiscard]] Verdict judge(uint64_t digest);

 private:
  static constexpr int kRepeats = 5;

  const Index recovered_;
  Index told_;
  int repeats_ = kRepeats;
  StateMark expected_;  // `applied` is zero if no mark is pending
  bool was_equal_ = false;
};

// The initial state of a replica: its recovered log, and the machine at the log's snapshot.
struct ReplicaState {
  raft::Restored log;
  std::unique_ptr<state::GroupMachine> machine;
  Stamp stamp;
};

class Group final : public Ticked, private SnapshotInstaller::Owner {
 public:
  // Receives the events that concern more than this group.
  class Owner {
   public:
    // The role, leader, term or configuration of the group has changed.
    virtual void on_group_changed(Group& group) = 0;
    // The group's leader lacks entries that are committed here.
    virtual void on_diverged(Group& group) = 0;
    virtual void on_halted(GroupId id, const std::string& why) = 0;

   protected:
    ~Owner() = default;
  };
  // The constructor distributes these to the parts of the group. Each part keeps only what it
  // needs.
  struct Wiring {
    Owner& owner;
    GroupLog::Parts log;
    Turns& turns;
    const Peers& peers;
    Requests& requests;
    UniqueFunction<std::unique_ptr<CacheGate>(Group&)> make_gate;
  };

  Group(GroupId id, uint64_t birth, const raft::Options& options, ReplicaState state,
        Wiring wiring);
  ~Group() override;

  // ---- inputs -----------------------------------------------------------------------------------
  void step(raft::Message&& message, Instant now);
  void step(const raft::SingleAppend& append, NodeId from, Instant now);
  void step(const raft::Acknowledgement& answer, NodeId from, Instant now);
  void on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after,
                    Instant now);
  void query(WaitingRead read, state::ReadMode mode);
  // A linearizable query that renews the leases of the clients that it names. REQUIRES: leads().
  void heartbeat(WaitingRead beat);
  [[nodiscard]] Status propose_config(const raft::ConfigChange& change);
  // Transfers the leadership. transfer() first writes back the cached values that only this node
  // has; if their backing store does not respond, this node remains the leader.
  [[nodiscard]] Status transfer(NodeId target);
  [[nodiscard]] Status transfer_at_once(NodeId target);
  void wake(Instant now);
  // Retries an entry that waits at the cache gate, for example after an invalidation was
  // acknowledged.
  void go_on();
  void on_link(NodeId peer, bool up, Instant now);
  // See GroupState::is_halted(). `why` is a message for the operator.
  void halt(const std::string& why);
  // Resumes a replica that has halted because of crashes, if its retry is due. Returns true if so.
  [[nodiscard]] bool retry_after_crashes(Instant now);
  // Takes a snapshot soon, so that the log before it can be dropped.
  void request_snapshot();
  // Fails all waiting requests. Called before the replica is destroyed.
  void abandon();

  // The mark with which the followers compare their machines; nothing if no comparison is due.
  [[nodiscard]] std::optional<StateMark> state_mark();
  void repeat_state_mark() { state_check_.repeat(); }
  void on_state_mark(const StateMark& mark, NodeId from);

  // ---- time -------------------------------------------------------------------------------------
  void tick(Instant now) override;
  [[nodiscard]] bool wants_ticks() const override;
  [[nodiscard]] Instant next_tick(Instant now) const override;

  // ---- the turn ---------------------------------------------------------------------------------
  // Proposes the waiting batches and handles Raft's output, but applies nothing.
  void work(Instant now);
  // True if apply_committed() would do anything.
  [[nodiscard]] bool wants_settle(Instant now) const;
  // Applies committed entries and responds to callers. Returns true if work remains for the next
  // turn.
  [[nodiscard]] bool apply_committed(Instant now);
  // True if apply_committed() may be deferred in favour of work that other nodes wait for. Returns
  // true for only a few turns in a row.
  [[nodiscard]] bool may_settle_later();
  // Prefetches the memory that apply_committed() will use, in steps 0 to 6 with other work between
  // them.
  static constexpr int kFetchSteps = 7;
  static constexpr int kFetchToApply = 2;  // steps from here on serve only apply_committed()
  void fetch_ahead(int step);
  bool waits = false;  // set by Turns while the group's proposals are held back

  // ---- parts and views --------------------------------------------------------------------------
  [[nodiscard]] GroupLog& log() { return log_; }
  [[nodiscard]] Writes& writes() { return writes_; }
  [[nodiscard]] Queries& queries() { return queries_; }
  [[nodiscard]] CacheGate& cache_gate() { return *gate_; }
  [[nodiscard]] const GroupState& state() const { return state_; }
  [[nodiscard]] const CrashGuard& crash_guard() const { return guard_; }
  [[nodiscard]] GroupId id() const { return log_.id(); }
  [[nodiscard]] const raft::Node& raft() const { return log_.raft(); }
  [[nodiscard]] const state::GroupMachine& machine() const { return state_.machine(); }
  [[nodiscard]] bool leads() const { return log_.leads(); }
  [[nodiscard]] Index applied() const { return state_.applied(); }
  [[nodiscard]] GroupView view() const;
  [[nodiscard]] std::optional<PausedCommand> paused_command() const;

 private:
  void step_from(NodeId from, raft::Message message, Instant now);
  void after_step();
  [[nodiscard]] bool wants_compaction() const;
  void handle_readys(Instant now);
  void handle(raft::Ready& ready, Instant now);
  [[nodiscard]] bool apply(Instant now);
  [[nodiscard]] bool apply_entry(const raft::Entry& entry);
  [[nodiscard]] Status apply_watched(const raft::Entry& entry, state::AnswerSink* proposers);
  void halt_after_crashes(const raft::Entry& entry);
  void compare_state();
  void stop_work() override;
  void on_restored(const raft::SnapshotMeta& meta, Stamp stamp, const Status& restored) override;
  [[nodiscard]] size_t pending() const {
    return writes_.pending() + queries_.pending() + expiry_.beats().size();
  }

  Context& context_;
  Owner& owner_;
  Turns& turns_;
  Storage& storage_;
  Requests& requests_;
  GroupLog log_;
  GroupState state_;
  CrashGuard guard_;
  const std::unique_ptr<CacheGate> gate_;
  Expiry expiry_;
  Queries queries_;
  Writes writes_;
  StateCheck state_check_;
  Instant ticked_at_;
  uint64_t wake_count_ = 0;  // the machine's wake count when followers were last told
  uint64_t fetch_hint_ = 0;  // passed from one step of fetch_ahead() to the next
  int settle_waits_ = 0;     // turns for which apply_committed() has been put off

  // Few turns use the members from here on, so fetch_ahead() leaves them out.
  SnapshotTaker taker_;
  SnapshotSender sender_;
  SnapshotInstaller installer_;
};

// ---- prefetching ------------------------------------------------------------------------------

// Fewer groups than this stay in the CPU caches between turns, so prefetching gains nothing.
inline constexpr size_t kWorthFetching = 32;

// Prefetches the memory that the next groups will use. `at(n)` is the n-th of `count`, or null.
template <class At>
void prefetch_for_work(size_t count, size_t i, const At& at) {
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
