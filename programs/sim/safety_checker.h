// SPDX-License-Identifier: Apache-2.0
// SafetyChecker: checks Raft's safety properties during a simulation. After each event that may
// have changed a replica, it compares that replica with all earlier observations. The properties
// are:
//
//   1. election safety       at most one node leads a group in a term
//   2. log matching          committed entries of equal index and term are equal everywhere
//   3. leader completeness   a leader has every entry that was committed in an earlier term. (A
//                            leader that was paused may lack the entries of later terms.)
//   4. committed prefix      what is committed at an index never differs and never changes
//   5. state machine safety  machines with the same applied index have equal digests, and have
//                            charged the same work for that entry
//   6. monotonicity          the term and the commit index of a process never decrease
//   7. leases                no node becomes leader while an earlier leader's lease is still valid
//   8. promises              a vote or an acknowledgement that was sent still holds after a restart
//   9. configurations        a replica uses the newest membership in its log, committed or not
//  10. releases              only a downgraded node may find an unknown command in its log
// A violation ends the run; its text names the node, the group and the problem.
#pragma once

#include <limits>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "programs/sim/world/cluster.h"
#include "raft/message.h"
#include "raft/node.h"

namespace quorate::sim {

// The votes and acknowledgements that a replica has sent, which must hold even after a
// crash.
//
//   a vote              no other candidate gets it in that term, and a restart remembers it
//   an acknowledgement  the entries are still in the log after a restart, unless the leader of a
//                       later term has overwritten them
//
// Promises are extracted from the network messages that a node sends, so they are exactly what its
// peers rely on. This check detects a broken promise immediately, even though it would do harm only
// in combination with other failures.
class RaftPromises {
 public:
  // Records the votes and acknowledgements in a frame sent by `from`. Returns an error text if they
  // contradict an earlier promise, and otherwise "".
  [[nodiscard]] std::string record(NodeId from, NodeId to, std::string_view frame);
  // Checks that a restarted replica still has the votes and entries that it promised to its peers.
  // Returns an error text, or "" if nothing is missing.
  [[nodiscard]] std::string check(NodeId id, GroupId group, const raft::Node& raft) const;
  // Discards the recorded votes and acknowledgements of a replica that was removed or has lost its
  // disk. Such a replica may safely forget them: it does not vote until it has caught up to the
  // last term in which it may have voted. After that, it votes only for candidates whose logs have
  // reached that term too.
  void forget(NodeId id, GroupId group) { promises_.erase({id, group}); }

 private:
  struct VoteAndAck {
    Term vote_term;
    NodeId candidate;
    Term ack_term;
    Index acked_index;
  };

  [[nodiscard]] std::string record(NodeId from, GroupId group, const raft::Message& message);

  std::map<std::pair<NodeId, GroupId>, VoteAndAck> promises_;
};

class SafetyChecker {
 public:
  explicit SafetyChecker(Cluster& cluster);

  // Checks all replicas of a node. Called after each event of its process.
  void observe(NodeId id);
  // Checks that the cluster has converged: each group has a leader, and all its members have
  // applied the same entries and have equal digests. Returns "" or the first difference.
  [[nodiscard]] std::string find_divergence();
  [[nodiscard]] const std::string& violation() const { return violation_; }
  [[nodiscard]] uint64_t committed_entries() const;

 private:
  struct CommittedEntry {
    Term term;
    Term commit_term;   // the term in which the entry was first seen committed
    uint64_t hash = 0;  // hash of the entry; zero until it is seen in a replica's memory
    NodeId first_seen_node;
  };
  // All observations of one Raft group so far, from all nodes.
  struct GroupObservations {
    std::map<Term, NodeId> leaders;
    std::vector<CommittedEntry> entries;  // by index; slot 0 is unused
    std::map<Index, uint64_t> digests;
    std::map<Index, uint64_t> work_steps_by_index;  // see GroupMachine::steps_of()
  };
  // The state of a replica when it was last observed. `incarnation` identifies the process that ran
  // it.
  struct ObservedReplica {
    IncarnationId incarnation;
    uint64_t replica_incarnation = 0;
    uint64_t change_count = std::numeric_limits<uint64_t>::max();
    raft::Role role = raft::Role::kFollower;
    Term term;
    Index commit;
    Index applied;
    Index last_index;
    Term last_term;
    bool has_holes = false;
    bool is_quiescent = false;
  };

  void check_decodable(NodeId id, const node::Node& node);
  void check_new_replica(NodeId id, const node::Group& group);
  void observe(NodeId id, const node::Group& group, ObservedReplica& observed);
  void check_role(NodeId id, const node::Group& group, ObservedReplica& observed);
  void check_commit(NodeId id, const node::Group& group, ObservedReplica& observed);
  void check_config(NodeId id, const node::Group& group, ObservedReplica& observed);
  void check_digest(NodeId id, const node::Group& group, ObservedReplica& observed);
  void check_leader_completeness(NodeId id, const node::Group& group,
                                 const GroupObservations& history);
  void check_leases(NodeId id, const node::Group& group);
  void record_violation(NodeId id, const std::string& what);
  void report_violation(NodeId id, const node::Group& group, const std::string& what);
  // The state of each running replica of a group, as text.
  [[nodiscard]] std::string describe_replicas(GroupId id) const;

  Cluster& cluster_;
  World& world_;
  std::map<GroupId, GroupObservations> histories_;
  std::vector<std::vector<ObservedReplica>> observed_replicas_;  // by node, by group
  RaftPromises promises_;
  std::string violation_;
};

}  // namespace quorate::sim
