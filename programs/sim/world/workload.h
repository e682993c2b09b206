// SPDX-License-Identifier: Apache-2.0
// Workload: the clients of one service in a simulation, and the checks of that service's
// guarantees.
#pragma once

#include <cstdint>
#include <string>

#include "base/ids.h"
#include "base/prng.h"
#include "programs/sim/world/cluster.h"

namespace quorate::sim {

class Workload {
 public:
  // A workload with zero `clients` draws no random numbers from the World. Adding a workload to the
  // simulator therefore does not change the runs of plans that do not use it.
  Workload(Cluster& cluster, uint64_t clients);
  virtual ~Workload() = default;
  Workload(const Workload&) = delete;
  Workload& operator=(const Workload&) = delete;

  virtual void start() = 0;
  // After this call, clients start no new operations. idle() tells when the pending ones are done.
  virtual void stop() { stopped_ = true; }
  // Called after each event of a node's process, unless the process crashed during that event.
  virtual void after_event(NodeId) {}
  [[nodiscard]] virtual bool idle() { return true; }
  [[nodiscard]] virtual std::string describe_unfinished() { return ""; }
  // Returns the first violation that the workload has found, or "".
  [[nodiscard]] const std::string& first_violation() const { return first_violation_; }

 protected:
  // Records a violation, which ends the simulation.
  void report_violation(const std::string& text);
  // Returns a random think time for a client, with the mean SimulationPlan::think_time.
  [[nodiscard]] Duration think_time();
  // Chooses a random node and stores it in `node`. Returns its frontend, or null if the node is not
  // running or is paused.
  template <class D>
  [[nodiscard]] D* random_frontend(NodeId& node) {
    node = cluster_.random_entry_node(prng_);
    if (!cluster_.is_running(node) || cluster_.is_paused(node)) {
      return nullptr;
    }
    return cluster_.frontend<D>(node);
  }
  // Gives the meta group its first state through this node, so that it can hold a catalogue.
  // Repeating that is harmless. REQUIRES: the caller runs in an event of the node's process.
  void bootstrap_meta_group(NodeId id);
  // Returns the service's state machine on the replica with the highest applied index. `machine` is
  // null if no running node has a replica of the group.
  [[nodiscard]] state::LocalReadView newest_replica_view(GroupId group, state::ServiceId service);

  Cluster& cluster_;
  World& world_;
  Prng prng_;
  bool stopped_ = false;

 private:
  std::string first_violation_;
};

}  // namespace quorate::sim
