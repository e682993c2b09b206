// SPDX-License-Identifier: Apache-2.0
// Workload: the clients of one service in a simulation, and the checks of its promises.
#pragma once

#include <cstdint>
#include <string>

#include "base/ids.h"
#include "base/prng.h"
#include "programs/sim/world/cluster.h"

namespace quorate::sim {

class Workload {
 public:
  // A workload without `clients` draws no random numbers from the world, so that it does not change
  // the runs of other workloads.
  Workload(Cluster& cluster, uint64_t clients);
  virtual ~Workload() = default;
  Workload(const Workload&) = delete;
  Workload& operator=(const Workload&) = delete;

  virtual void start() = 0;
  // Starts no new operations. Pending ones continue until idle().
  virtual void stop() { stopped_ = true; }
  // Called after each event of a process whose messages may still arrive.
  virtual void after_event(NodeId) {}
  [[nodiscard]] virtual bool idle() { return true; }
  [[nodiscard]] virtual std::string unfinished() { return ""; }
  // Returns the first problem, or "".
  [[nodiscard]] const std::string& complaint() const { return complaint_; }

 protected:
  // Records a problem, which ends the run.
  void complain(const std::string& text);
  // The random time for which a client rests.
  [[nodiscard]] Duration pause();
  // Chooses a node. Returns its frontend, or null if it is not running or is paused.
  template <class D>
  [[nodiscard]] D* any_frontend(NodeId& node) {
    node = cluster_.any_entry_node(prng_);
    return cluster_.running(node) && !cluster_.is_paused(node) ? cluster_.frontend<D>(node)
                                                               : nullptr;
  }
  // The replica that has applied most. Its machine is null if no process has one.
  [[nodiscard]] state::LocalRead newest(GroupId group, state::ServiceId service);

  Cluster& cluster_;
  World& world_;
  Prng prng_;
  bool stopped_ = false;

 private:
  std::string complaint_;
};

}  // namespace quorate::sim
