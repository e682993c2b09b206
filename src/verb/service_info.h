// SPDX-License-Identifier: Apache-2.0
// ServiceInfo: all that generic code needs to know of a service. Each service describes itself in
// its folder `edge`, and server/all_services.h has the list of them.
#pragma once

#include <memory>
#include <span>
#include <string_view>
#include <vector>

#include "base/metrics.h"
#include "state/proposer.h"
#include "state/registry.h"
#include "state/spill_disk.h"
#include "verb/any_api.h"
#include "verb/live.h"
#include "verb/polled.h"

namespace quorate::coherence {
class Front;
}  // namespace quorate::coherence

namespace quorate::verb {

// The machines of a service in the groups that a node leads.
struct Led {
  std::vector<LocalRead> machines = {};
  LocalRead catalogue = {};  // the node's copy of the meta group; it may have none
};

struct ServiceInfo {
  ServiceId id;
  ServiceName name;
  // With a disk, a machine whose state may be larger than memory keeps some of it there.
  std::unique_ptr<Hosted> (*make)(SpillDisk* disk) = nullptr;

  // The declared verbs, and the Api through which protocols call them. Keys have an Api of their
  // own: for them there are no verbs here, and make_api is null.
  std::span<const VerbInfo> (*verbs)() = [] { return std::span<const VerbInfo>(); };
  AnyApi (*make_api)(Proposer& proposer) = nullptr;
  // Makes the companion that each node runs beside the machines; null if there is none.
  std::unique_ptr<Companion> (*make_companion)(Proposer& proposer) = [](Proposer&) {
    return std::unique_ptr<Companion>();
  };

  // Reports the metrics of a machine: the answer to its query Stats.
  void (*report)(const Hosted& machine, Stamp now, FieldSink& sink) = [](const Hosted&, Stamp,
                                                                         FieldSink&) {};
  // Adds metrics with a series for each object, such as a job. Objects come and go, so `metrics`
  // must be made for one response.
  void (*report_objects)(const Led& led, Metrics& metrics) = [](const Led&, Metrics&) {};
  // The console's view of a machine.
  LiveView (*live)(const Hosted& machine, Stamp now) = [](const Hosted&, Stamp) {
    return LiveView();
  };
  // The same for a service whose data is in the memory of each node, whichever groups it leads.
  LiveView (*live_in_memory)(const coherence::Front& memory) = nullptr;
  // Lists the incidents of a machine, which is not cheap.
  std::vector<Incident> (*incidents)(const Hosted& machine, Stamp now) = [](const Hosted&, Stamp) {
    return std::vector<Incident>();
  };
  IncidentText incident_text = {};
};

}  // namespace quorate::verb
