// SPDX-License-Identifier: Apache-2.0
#include "service/task/frontend/describe.h"

#include "base/format.h"
#include "service/task/state.h"
#include "service/task/worker_matching.h"
#include "verb/service_info.h"

namespace quorate::service {

ServiceInfo describe_task() {
  ServiceInfo info = describe<task::State>();
  info.console_summary = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const task::TaskStats stats = stats_of<task::State>(machine, now);
    return {{{"runs", stats.runs},
             {"running", stats.counts.running},
             {"waiting", stats.counts.waiting + stats.counts.blocked}},
            machine_cast<task::State>(&machine)->lost_workers().count};
  };
  info.incidents = [](const AnyMachine& machine, Stamp) -> std::vector<IncidentCount> {
    const task::LostWorkerStats& lost = machine_cast<task::State>(&machine)->lost_workers();
    return {
        {.count = lost.count,
         .detail = str_format("{} of the pool {} sent no heartbeat within its lease",
                              task::printable(lost.last_name), task::printable(lost.last_pool))}};
  };
  info.incident_text = {.kind = "worker_lost",
                        .singular = "A worker was lost",
                        .plural = "{count} workers were lost"};
  return info;
}

}  // namespace quorate::service
