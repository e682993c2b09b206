// SPDX-License-Identifier: Apache-2.0
// Plan: computes the next step from a group's present configuration to the wanted one. The
// functions have no side effects; node/placement executes the steps.
//
// Each group's leader acts independently. It takes one step at a time, and plans again after each:
//
//   wanted 1 2 4, has {1 2 3}        add learner 4 (once groups_allowed_to_move() allows it)
//   {1 2 3} learner 4, catching up   wait
//   {1 2 3} learner 4, caught up     one joint change: promote 4, remove 3
//   leader 3 is to be removed        first transfer leadership to a voter that stays
//   {1 2 4}, as wanted               done; transfer leadership to the preferred node
//
// Rules that hold at every step:
//   1. a replica becomes a voter only after it has caught up;
//   2. a change begins only if majorities of the old and the new voters are alive, and would vote
//      even after a restart;
//   3. the number of voters never falls below min(initial number, wanted number);
//   4. the leader is never removed;
//   5. a replica is destroyed only after the group has reported that it is not a member.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "meta/types.h"

namespace quorate::meta {

struct PeerState {
  NodeId node;
  bool live = false;                // responded recently
  bool caught_up = false;           // close enough to the leader not to delay a commit
  bool may_have_lost_data = false;  // its vote is unreliable, because its disk may have lost data
};

// The state of a group as its leader sees it.
struct LeaderView {
  NodeId self;
  Members config;                  // the newest configuration
  bool is_config_stable = false;   // `config` is committed and not joint
  std::vector<PeerState> peers;    // the members, including `self`, and the nodes to be added
  bool may_move_replicas = false;  // the group may move a replica now; see groups_allowed_to_move()
  bool may_balance = false;        // leadership may move just for balance
  // Members that are no longer wanted, but stay as learners because an archive may need their log.
  std::vector<NodeId> log_keepers = {};
};

// The values must equal those of raft::ChangeKind.
enum class MemberChangeKind : uint8_t { kVoter = 1, kLearner = 2, kRemove = 3 };

struct MemberChange {
  MemberChangeKind kind = MemberChangeKind::kVoter;
  NodeId node;
  bool operator==(const MemberChange&) const = default;
};

enum class StepKind : uint8_t { kNone, kChange, kTransfer };

enum class StepReason : uint8_t {
  kConverged,      // nothing to do
  kChanging,       // a change is in progress
  kMoveThrottled,  // other groups move their replicas first; see groups_allowed_to_move()
  kTargetDown,     // a node to be added does not respond
  kCatchingUp,     // a learner has not caught up yet
  kNoQuorum,       // a change now could leave the group without a majority
  kNoSuccessor,    // the leader is to be removed, but no successor is ready
  kLearnerChange,  // add or remove learners
  kVoterChange,    // add and remove voters
  kLeaderRemoval,  // transfer leadership, because the leader is to be removed
  kAwaitsArchive,  // an unwanted learner stays; see LeaderView::log_keepers
  kBalance,        // transfer leadership to the preferred node
};

struct ReconcileStep {
  StepKind kind = StepKind::kNone;
  std::vector<MemberChange> changes;
  NodeId target;
  StepReason reason = StepReason::kConverged;
};

[[nodiscard]] ReconcileStep next_step(const Group& group, const LeaderView& view);
[[nodiscard]] std::string_view name_of(StepReason reason);

// Returns the groups that may move replicas now, in ascending order. This throttles the copying of
// data. Groups that differ from their wanted placement are admitted in the order of their numbers,
// as long as no node takes part in more than `per_node_max` moves. Every node computes the same
// result from the same map, so no coordination is needed. A group that cannot move (no live
// majority, or only dead targets) does not block others. The meta group is always admitted.
[[nodiscard]] std::vector<GroupId> groups_allowed_to_move(const ClusterMap& map,
                                                          uint32_t per_node_max);

struct LocalReplica {
  GroupId group;
  // Log index of the newest configuration that the replica knows to be committed.
  Index config_index;
};

struct LocalReplicaChanges {
  std::vector<GroupId> create;
  std::vector<GroupId> destroy;
  std::vector<GroupId> leaving;  // to be removed from their groups, or removed already
};

// The replicas that a node must create, and those that it may destroy. `local` must be sorted by
// group.
[[nodiscard]] LocalReplicaChanges local_replica_changes(const ClusterMap& map, NodeId self,
                                                        const std::vector<LocalReplica>& local);

}  // namespace quorate::meta
