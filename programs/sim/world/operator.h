// SPDX-License-Identifier: Apache-2.0
// ClusterOperator: simulates the administrator who adds and removes the machines of a cluster. It
// runs in scenarios where replicas are assigned automatically, as in production (`placement 1` in
// plan.h).
//
// Each task is a command to the meta group, the Raft group that stores the cluster map. The command
// is retried until the map shows its effect or the group rejects it. The nodes do everything else
// themselves (node/placement.h).
//
//   join                 a new machine joins, with a node id that was never used before
//   leave                a node is drained and removed; then its machine is switched off
//   rest                 a node is drained, and is assigned replicas again some time later
//   replace              a machine is lost for good; a new one takes over its replicas
//   lose_node            a machine is lost for good, and the cluster must evict it by itself
//   lose_data_directory  a machine loses its disk and comes back with the same node id
//
// An acknowledged write may exist on only a bare majority of the replicas. So a disk may be lost
// only while every replica is where it should be and has all its data (see
// Cluster::find_placement_problem()). The next disk may be lost only after the data of the first
// has been rebuilt.
#pragma once

#include <vector>

#include "meta/commands.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/plan.h"

namespace quorate::sim {

class ClusterOperator {
 public:
  explicit ClusterOperator(Cluster& cluster);

  // These functions start the tasks that are described at the top of this file. They do nothing if
  // the task is currently unsafe or impossible.
  void join();
  void leave();
  void drain_temporarily(Duration duration);
  void replace();
  void lose_node();
  // Chooses the machine that loses its disk next. Returns an empty id if losing a disk is unsafe
  // now, or if the previously chosen machine has not lost its disk yet.
  [[nodiscard]] NodeId choose_disk_loss_victim();
  void lose_data_directory(NodeId id, Duration duration);
  // After this call, the simulated administrator starts no new cluster change, but completes those
  // that have begun. All drained nodes are put back into service.
  void stop();

 private:
  enum class MembershipAction : uint8_t { kJoin, kLeave, kDrain, kResume };
  struct MembershipTask {
    MembershipAction kind = MembershipAction::kJoin;
    NodeId node;
    NodeId replaced_node;
  };

  void run_tasks();
  [[nodiscard]] bool is_task_complete(const MembershipTask& task, const meta::ClusterMap& map);
  void send_command(const MembershipTask& task);
  void on_response(const MembershipTask& task, const Status& status);
  void start_task(MembershipAction kind, NodeId node, NodeId replaced_node = {});
  void resume_drained(const meta::ClusterMap& map);
  void switch_off_removed(const meta::ClusterMap& map);
  [[nodiscard]] const meta::ClusterMap* newest_map();
  // Returns a random active node that the cluster can spare. Returns an empty id unless there are
  // more active nodes than the replication factor.
  [[nodiscard]] NodeId random_removable_node();
  void trace(const std::string& message);

  Cluster& cluster_;
  World& world_;
  Prng prng_;
  std::vector<MembershipTask> tasks_;
  std::vector<NodeId> drained_;
  bool is_disk_loss_pending_ = false;
  bool stopped_ = false;
};

}  // namespace quorate::sim
