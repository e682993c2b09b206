// SPDX-License-Identifier: Apache-2.0
#include "service/lock/frontend/describe.h"

#include "service/lock/api.h"
#include "service/lock/detector.h"
#include "service/lock/state.h"
#include "verb/service_info.h"

namespace quorate::service {

ServiceInfo describe_lock() {
  ServiceInfo info = describe<lock::State>();
  info.console_summary = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const lock::LockStats stats = stats_of<lock::State>(machine, now);
    return {{{"held", stats.locks}, {"waiting", stats.waits}}, stats.deadlocks_resolved};
  };
  info.incidents = [](const AnyMachine& machine, Stamp now) -> std::vector<IncidentCount> {
    const std::string& cycle = machine_cast<lock::State>(&machine)->last_deadlock();
    return {{.count = stats_of<lock::State>(machine, now).deadlocks_resolved,
             .detail = cycle.empty() ? "One waiter was refused" : cycle}};
  };
  info.incident_text = {
      .kind = "deadlock", .singular = "Deadlock resolved", .plural = "{count} deadlocks resolved"};
  return info;
}

}  // namespace quorate::service
