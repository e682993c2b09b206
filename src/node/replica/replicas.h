// SPDX-License-Identifier: Apache-2.0
// Replicas: the groups that this node holds. It creates, replaces and destroys them, and dispatches
// the node's events to them. recover() creates them from the data directory at startup.
//
// A replica may be destroyed, and another one of the same group created, while a flush is in
// progress. So each replica has a `serial` number that is unique in the process. A callback checks
// it to make sure that it still addresses the same replica.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "node/replica/bootstrapper.h"
#include "node/replica/group.h"
#include "node/runtime/context.h"
#include "node/runtime/ticker.h"
#include "node/storage/storage.h"

namespace quorate::node {

class Replicas final : public Bootstrapper::ReplicaHost, public Group::Delegate {
 public:
  // The interface to the node, which creates Group objects and is notified of their changes.
  class Delegate {
   public:
    [[nodiscard]] virtual std::unique_ptr<Group> make_group(GroupId id, uint64_t serial,
                                                            const raft::Options& options,
                                                            InitialReplicaState state) = 0;
    // Called when the role, leader, term or configuration of the group has changed.
    virtual void on_role_changed(GroupId id) = 0;
    // Called when the replica has been destroyed. Its pending `reads` should be forwarded to other
    // replicas.
    virtual void on_destroyed(GroupId id, std::vector<WaitingRead> reads) = 0;
    // Called while a new cluster is bootstrapped, if this node had to wait for the other initial
    // nodes and has only now created its replica of the group.
    virtual void on_bootstrapped_late(GroupId id) = 0;

   protected:
    ~Delegate() = default;
  };
  struct Dependencies {
    Delegate& delegate;
    const state::Registry& registry;
    Storage& storage;
    Bootstrapper& bootstrapper;
    const Peers& peers;
    PeerOutboxes& outboxes;
    TurnScheduler& scheduler;
    Ticker& ticker;
  };

  Replicas(Context& context, const Dependencies& deps) : context_(context), deps_(deps) {}
  Replicas(const Replicas&) = delete;
  Replicas& operator=(const Replicas&) = delete;

  // ---- for placement ----------------------------------------------------------------------------
  // Creates empty replicas that wait for a leader to send them the log. Existing ones are left
  // alone. Each call blocks on a disk sync, so create many groups in one call.
  void create(std::span<const GroupId> group_ids);
  void create(GroupId id) { create({&id, 1}); }
  // Removes the replica and all of its files.
  void destroy(GroupId id);
  // Transfers the leadership of every group that this node leads to a live peer, if there is one.
  // With `saves_first`, a group stays until it has saved the writes of its backed keyspaces.
  void transfer_all_leaderships(bool saves_first = false);

  // ---- for recovery -----------------------------------------------------------------------------
  // Makes find() and add() accept the group ids from 0 to `max_group_id`.
  void reserve_slots(size_t max_group_id);
  Group& add(GroupId id, InitialReplicaState state);
  [[nodiscard]] std::unique_ptr<state::GroupMachine> new_machine(GroupId id) const;
  // Records that the removal of this group's replica is durable. If the node's identity file bars
  // the replica from voting because it may have lost data, clear_recovered_suspects() can now lift
  // that bar.
  void on_removal_durable(GroupId id);

  // ---- events of the node -----------------------------------------------------------------------
  void on_raft_message(NodeId from, GroupId id, const Buffer& bytes);
  void on_state_digest(NodeId from, GroupId id, std::string_view bytes);
  void on_link(NodeId peer, bool up);
  void on_peer_changed(NodeId peer);
  // Adapts the group's timeouts to the round-trip times to its members.
  void update_timeouts(Group& group);
  // Replaces the replicas that have diverged from their leader with empty ones. It is called at the
  // start of an iteration of the event loop, when no group's code is on the stack.
  void replace_diverged();
  // Lets the replica skip a command of Options::skipped_commands. REQUIRES: all replicas have
  // agreed to that.
  void confirm_skip(const CommandId& command);
  // Replaces the message of a halted replica.
  void set_halt_reason(GroupId id, const std::string& reason) { halted_.at(id) = reason; }
  // The functions from here to clear_recovered_suspects() are called once per heartbeat interval.
  void retry_halted();
  void transfer_to_better_leaders();
  // Returns true if a local replica is halted, or is still replaying the log that it had at
  // startup.
  [[nodiscard]] bool is_any_behind();
  void send_state_digests();
  void clear_recovered_suspects();

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] Group* find(GroupId id) const {
    if (id.value() >= slots_.size()) {
      return nullptr;
    }
    return slots_[id.value()].group.get();
  }
  // Like find() above, but only for the replica with the unique number `serial`. Returns null if
  // that replica was destroyed, even if the group has a newer replica here.
  [[nodiscard]] Group* find(GroupId id, uint64_t serial) const {
    const ReplicaSlot& slot = slots_[id.value()];
    if (slot.serial != serial) {
      return nullptr;
    }
    return slot.group.get();
  }
  template <class Visit>
  void for_each(const Visit& visit) {
    for (const ReplicaSlot& slot : slots_) {
      if (slot.group != nullptr) {
        visit(*slot.group);
      }
    }
  }
  [[nodiscard]] std::vector<GroupId> ids() const;
  // The number of groups that this node leads.
  [[nodiscard]] size_t leader_count() const;
  // The term in which this node leads the group, or zero if it does not.
  [[nodiscard]] Term leader_term(GroupId id) const {
    const Group* const group = find(id);
    if (group == nullptr || !group->is_leader()) {
      return Term();
    }
    return group->raft().term();
  }
  // The groups whose local replica has stopped applying its log after an error, with the reason.
  [[nodiscard]] const std::map<GroupId, std::string>& halted() const { return halted_; }
  [[nodiscard]] const std::vector<SkippedCommand>& skipped_commands() const {
    return context_.skipped_commands;
  }
  // Returns an error for the group's clients if the local replica is halted because a log entry
  // crashes the node, and no other replica has become the leader in time.
  [[nodiscard]] Status check_not_halted(GroupId id) const;
  // Returns the local groups without a known leader, each with the time at which it lost its
  // leader. The time is zero if the replica has not known any leader yet.
  [[nodiscard]] const std::map<GroupId, Instant>& leaderless() const { return leaderless_; }
  // The groups whose local replica was replaced because it had diverged. They are listed until the
  // new replica has caught up, and for at least ten seconds.
  [[nodiscard]] std::vector<GroupId> recently_replaced() const;
  // For tests and simulation: aborts if an invariant of any replica does not hold.
  void check_invariants() const;

 private:
  struct ReplicaSlot {
    std::unique_ptr<Group> group;
    uint64_t serial = 0;  // identifies the group's latest replica, even after it is destroyed
    NodeId leader = {};   // the last known leader
  };

  // The implementation of Group::Delegate.
  void on_group_changed(Group& group) override;
  void on_diverged(Group& group) override;
  void on_halted(GroupId id, const std::string& reason) override { halted_[id] = reason; }

  // The implementation of Bootstrapper::ReplicaHost.
  [[nodiscard]] bool has_replicas() const override;
  void destroy_all() override;
  void create_initial_replicas(bool is_late) override;
  [[nodiscard]] bool create_meta_replica() override;

  void create_initial_group(GroupId id, const std::vector<NodeId>& voters, NodeId leader);
  // Returns the active voter with the longest log among those that `is_suitable` accepts, or zero.
  template <class IsSuitable>
  [[nodiscard]] NodeId pick_transferee(const Group& group, const IsSuitable& is_suitable) const;
  [[nodiscard]] raft::Options raft_options(GroupId id) const;

  Context& context_;
  const Dependencies deps_;
  std::vector<ReplicaSlot> slots_;  // by group number
  uint64_t last_serial_ = 0;
  // Replicas whose removal is durable, each as its group and its unique number (`serial`).
  // clear_recovered_suspects() takes them off the stored list of replicas that may have lost data.
  std::vector<std::pair<GroupId, uint64_t>> removed_replicas_;
  std::vector<GroupId> diverged_;  // waiting for replace_diverged()
  std::map<GroupId, Instant> leaderless_;
  std::map<GroupId, Instant> replaced_at_;  // the time of the last replacement
  std::map<GroupId, std::string> halted_;
  Instant next_digest_at_;  // when the leaders next send their state digests
  // The replicas that are still replaying their logs, each with its last log index at startup.
  std::map<GroupId, Index> replaying_;
  // When this node will transfer its leaderships; never() while no peer would be a better leader.
  Instant transfer_at_ = Instant::never();
  ObjectLifetime lifetime_;
};

// Recovery creates the replicas from a data directory.
//
// Each group has a newest snapshot and a log on disk. There are four cases:
//   snapshot at or after the log's start      restore it, and continue with the log
//   snapshot beyond the log's end, or its     the node crashed between installing and compacting:
//   term differs from the log's entry there   the log is emptied and begins after the snapshot
//   no snapshot, log from index 1             the state machine is rebuilt from the log alone
//   no usable snapshot, log begins later      the state is lost: the replica starts empty, keeps
//                                             its recorded vote, and may not vote (is "suspect")
//                                             until a leader has brought it up to date

class Replicas;
class TurnScheduler;

struct RecoveryDependencies {
  Context& context;
  Storage& storage;
  Replicas& replicas;
  Bootstrapper& bootstrapper;
  TurnScheduler& scheduler;
  Ticker& ticker;
};

// Opens the storage, and adds a replica for each stored group. Blocks until all their state
// machines are rebuilt.
[[nodiscard]] Status recover(const Environment& environment, const RecoveryDependencies& deps);

}  // namespace quorate::node
