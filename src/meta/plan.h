// SPDX-License-Identifier: Apache-2.0
// Plan: computes the next step from a group's present configuration to the wanted one. Pure;
// node/placement uses it.
//
// Every group's leader acts by itself, one step at a time, and looks again after each:
//
//   wanted 1 2 4, has {1 2 3}            add learner 4                    (when it is its turn)
//   {1 2 3} learner 4, catching up       wait
//   {1 2 3} learner 4, caught up         one joint change: 4 votes, 3 goes
//   leader 3 itself is to go             hand leadership to one that stays, first
//   {1 2 4}, wanted by the placement     done; leadership to the preferred one
//
// Rules that hold at every step:
//   1. nobody votes before it has caught up;
//   2. no change is begun unless a majority of the old and of the new voters is alive, and would
//      vote even after a restart;
//   3. there are never fewer voters than the lesser of what was there and what is wanted;
//   4. who leads does not leave;
//   5. a replica is destroyed only when the group itself has said that it is no member.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "meta/types.h"

namespace quorate::meta {

struct PeerState {
  NodeId node;
  bool live = false;       // answered lately
  bool caught_up = false;  // lacks so little that it would not delay a commit
  bool doubted = false;    // its vote cannot be counted on: its disk may have lost something
};

// The state of a group as its leader sees it.
struct LeaderView {
  NodeId self;
  Members config;                // the newest
  bool settled = false;          // it is committed and not joint
  std::vector<PeerState> peers;  // of the configuration (also `self`), and who shall enter it
  bool has_turn = false;         // see turns()
  bool may_balance = false;      // leadership may move just for balance
};

// The same numbers as in raft::ChangeKind.
enum class MemberKind : uint8_t { kVoter = 1, kLearner = 2, kRemove = 3 };

struct MemberChange {
  MemberKind kind = MemberKind::kVoter;
  NodeId node;
  bool operator==(const MemberChange&) const = default;
};

enum class StepKind : uint8_t { kNone, kChange, kTransfer };

enum class Reason : uint8_t {
  kAsWanted,      // nothing to do
  kChanging,      // a change is on its way
  kNoTurn,        // other groups move first
  kTargetDown,    // a node that shall enter does not answer
  kCatchingUp,    // a learner is not there yet
  kNoQuorum,      // a change now could leave the group without a majority
  kNobodyToLead,  // the leader is to go, and none that stays can take over yet
  kLearners,      // learners enter, or those that nobody wants go
  kSwap,          // voters enter and leave
  kHandOver,      // the leader is to go
  kBalance,       // another one is preferred
};

struct Step {
  StepKind kind = StepKind::kNone;
  std::vector<MemberChange> changes;
  NodeId target;
  Reason reason = Reason::kAsWanted;
};

[[nodiscard]] Step next_step(const Group& group, const LeaderView& view);
[[nodiscard]] std::string_view name_of(Reason reason);

// The groups that may move replicas now, ascending. These are the groups that differ from the
// wanted state, in order of number, as long as no node receives or gives up more than
// `per_node_max` at once. Every node computes the same from the same map, so no coordination is
// needed. A group that cannot move (no living majority, or only dead targets) blocks no other. The
// meta group always may.
[[nodiscard]] std::vector<GroupId> turns(const Map& map, uint32_t per_node_max);

struct LocalReplica {
  GroupId group;
  Index config_index;  // of the newest configuration that it knows to be committed
};

struct ReplicaWork {
  std::vector<GroupId> create;
  std::vector<GroupId> destroy;
};

// The replicas that a node must create, and those that it may destroy. `local` must be sorted by
// group.
[[nodiscard]] ReplicaWork replica_work(const Map& map, NodeId self,
                                       const std::vector<LocalReplica>& local);

}  // namespace quorate::meta
