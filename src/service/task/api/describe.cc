// SPDX-License-Identifier: Apache-2.0
#include "service/task/api/describe.h"

#include "service/task/fit.h"
#include "service/task/state.h"
#include "verb/service_info.h"

namespace quorate::service {

ServiceInfo describe_task() {
  ServiceInfo info = describe<task::State>();
  info.live = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const task::TaskStats usage = stats_of<task::State>(machine, now);
    return {{{"runs", usage.runs},
             {"running", usage.counts.running},
             {"waiting", usage.counts.waiting + usage.counts.blocked}},
            typed<task::State>(&machine)->lost_workers().count};
  };
  info.incidents = [](const AnyMachine& machine, Stamp) -> std::vector<IncidentCount> {
    const task::LostWorkerStats& lost = typed<task::State>(&machine)->lost_workers();
    return {{.count = lost.count,
             .detail = task::readable(lost.last_name) + " of the pool " +
                       task::readable(lost.last_pool) + " sent no heartbeat within its lease"}};
  };
  info.incident_text = {
      .kind = "worker_lost", .one = "A worker was lost", .many = "{count} workers were lost"};
  return info;
}

}  // namespace quorate::service
