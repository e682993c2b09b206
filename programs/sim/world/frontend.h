// SPDX-License-Identifier: Apache-2.0
// SimulatedService: a service that the processes of a plan have beside their registers. The
// workload of the service names it; the list is in programs/sim/workloads/services.h.
#pragma once

#include <memory>
#include <span>

#include "coherence/rules.h"
#include "node/node.h"
#include "programs/sim/world/plan.h"
#include "programs/sim/world/world.h"
#include "state/registry.h"
#include "state/spill_disk.h"

namespace quorate::sim {

// Door: what a process has of a service beside its node, as a server has it: the Api, and whatever
// a timer drives.
class Frontend {
 public:
  virtual ~Frontend() = default;
  [[nodiscard]] virtual bool needs_polls() const { return true; }
  virtual void poll(Instant now) = 0;

 protected:
  // Polls only when a server's timer would, so that a lost wake-up delays a client here, too.
  static void poll_if_due(auto& polled, Instant now) {
    if (polled.next_poll() <= now) {
      polled.poll(now);
    }
  }
};

struct SimulatedService {
  bool (*is_used)(const Plan& plan);
  // Adds the machine. Null: another service has it.
  void (*add)(const Plan& plan, state::SpillDisk& disk, state::Registry& registry) = nullptr;
  // Null: clients do not reach it through a door. The node outlives the door.
  std::unique_ptr<Frontend> (*open)(node::Node& node) = nullptr;
  // Null: no node caches its answers.
  void (*cached)(coherence::Rules& rules) = nullptr;
};
using SimulatedServices = std::span<const SimulatedService>;

}  // namespace quorate::sim
