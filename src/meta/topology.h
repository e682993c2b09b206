// SPDX-License-Identifier: Apache-2.0
// Topology: the nodes, the groups, and the wanted placement of their replicas. This part of the
// meta state changes when nodes join, leave, fail or are replaced.
//
// Invariants (check_invariants):
//   1. nodes ascend by id, groups by number; slot ranges of the data groups cover all slots once;
//   2. wanted replicas and learners are known nodes that are not removed, each named once;
//   3. all data groups have the same number of wanted replicas, and these are on active nodes;
//   4. the preferred leader is a wanted voter that is not known to be dead, or none;
//   5. the generation (the map's version) increases if and only if something changes.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "meta/commands.h"
#include "meta/placement.h"
#include "meta/types.h"

namespace quorate::meta {

class Topology {
 public:
  // Each command is atomic: if it is rejected, nothing changes.
  Answer apply(const Bootstrap& command, Stamp now);
  Answer apply(const AddNode& command, Stamp now);
  Answer apply(const ActivateNode& command, Stamp now);
  Answer apply(const SetNodeAddresses& command, Stamp now);
  Answer apply(const SetNodeWeight& command, Stamp now);
  Answer apply(const DrainNode& command, Stamp now);
  Answer apply(const ResumeNode& command, Stamp now);
  Answer apply(const RemoveNode& command, Stamp now);
  Answer apply(const ReplaceNode& command, Stamp now);
  Answer apply(const SetNodeDead& command, Stamp now);
  Answer apply(const SetReplication& command, Stamp now);
  Answer apply(const ReportGroups& command, Stamp now);
  Answer apply(const Rebalance& command, Stamp now);
  Answer apply(const SetNodeLocation& command, Stamp now);
  Answer apply(const SetLeaderZones& command, Stamp now);
  Answer apply(const EvictNode& command, Stamp now);
  Answer apply(const PinLeader& command, Stamp now);
  Answer apply(const ReportGroupUse& command, Stamp now);
  Answer apply(const MoveLeaders& command, Stamp now);

  [[nodiscard]] const ClusterMap& map() const { return map_; }
  [[nodiscard]] bool bootstrapped() const { return map_.settings.cluster_id != 0; }
  // Increments the map's generation (its version). The generation also covers users, tokens and
  // named objects such as keyspaces and queues, so call this function when any of them changes.
  void bump_generation() { ++map_.generation; }
  void restore(ClusterMap map) { map_ = std::move(map); }
  void check_invariants() const;

 private:
  [[nodiscard]] Result<Node*> find(NodeId id);
  [[nodiscard]] size_t count_data_nodes() const;
  [[nodiscard]] Status check_can_spare_node(const Node& node) const;
  [[nodiscard]] Status check_can_replace(NodeId source, NodeId target) const;
  [[nodiscard]] const Node* find_joining_node(const std::string& raft_address) const;
  // Fails if a node other than `owner` has this Raft address, unless that node is dead or removed.
  [[nodiscard]] Status check_address_unused(const std::string& raft_address, NodeId owner) const;
  [[nodiscard]] Status check_can_add(const NodeSpec& spec) const;
  void make_groups(uint32_t count);
  void prune_removed_nodes();
  void reassign_replicas(Node& source, Node& target, Stamp now);
  void mark_removed(Node& node, Stamp now);
  void remove_drained_nodes(Stamp now);
  PlacementResult replan();
  void replan_meta();
  PlacementResult replan_data();
  [[nodiscard]] bool merge_report(const GroupReport& report);

  ClusterMap map_;
};

// Returns true if the node is a member of the group or is planned to become one. Such a node must
// be drained before it is removed. Learners of the meta group do not count, because every node is
// at least a learner of that group.
[[nodiscard]] bool needs_node(const Group& group, NodeId node);
// Returns true if load may make the node the group's preferred leader. Pins, volatile keys and the
// leader zones take precedence over load.
[[nodiscard]] bool may_lead_for_load(const ClusterMap& map, const Group& group, NodeId node);
// Returns ok if the dead node's replicas may be recreated on other nodes, and otherwise an error
// that says why not.
[[nodiscard]] Status check_can_evict(const ClusterMap& map, NodeId node);

// A cluster with this many machines should keep this many replicas, and survives the loss of two.
inline constexpr uint32_t kLargeClusterReplicas = 5;
// Returns the nodes that may hold data, without the additional nodes of a server that runs several
// processes. These are the nodes that count for the choice of the replication factor.
[[nodiscard]] std::vector<CandidateNode> primary_nodes(const ClusterMap& map);

}  // namespace quorate::meta
