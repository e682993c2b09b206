// SPDX-License-Identifier: Apache-2.0
#include "service/queue/frontend/describe.h"

#include "service/queue/state.h"
#include "verb/service_info.h"

namespace quorate::service {
namespace {

std::vector<IncidentCount> dead_letter_incidents(const AnyMachine& machine, Stamp) {
  std::vector<IncidentCount> incidents;
  for (const auto& [name, dead_letter_count] :
       machine_cast<queue::State>(&machine)->summary().dead_lettered_counts()) {
    incidents.push_back({std::string(name), dead_letter_count, "Delivered too often"});
  }
  return incidents;
}

}  // namespace

ServiceInfo describe_queue() {
  ServiceInfo info = describe<queue::State>();
  info.console_summary = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const queue::QueueStats stats = stats_of<queue::State>(machine, now);
    return {{{"queues", stats.queues},
             {"ready", stats.counts.waiting},
             {"delayed", stats.counts.delayed},
             {"in_flight", stats.counts.in_flight},
             {"dead", stats.counts.dead}},
            stats.counts.dead_lettered};
  };
  info.incidents = dead_letter_incidents;
  // A queue that keeps producing dead letters is reported at most once a minute.
  info.incident_text = {.kind = "dead",
                        .singular = "1 dead message in {name}",
                        .plural = "{count} dead messages in {name}",
                        .report_interval = Duration::seconds(60)};
  info.fences = [](const AnyMachine& machine) {
    return machine_cast<queue::State>(&machine)->fences();
  };
  info.fence_setting = "the queue's setting fence_lifetime";
  return info;
}

}  // namespace quorate::service
