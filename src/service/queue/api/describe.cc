// SPDX-License-Identifier: Apache-2.0
#include "service/queue/api/describe.h"

#include "service/queue/state.h"
#include "verb/service_info.h"

namespace quorate::service {
namespace {

std::vector<IncidentCount> queues_with_dead(const AnyMachine& machine, Stamp now) {
  std::vector<IncidentCount> incidents;
  std::string after;
  for (bool more = true; more;) {
    const queue::Answer answer =
        typed<queue::State>(&machine)->query(queue::List{.after = after}, now);
    const auto& page = std::get<queue::QueuePage>(answer);
    for (const queue::QueuePage::Summary& row : page.queues) {
      if (row.counts.died != 0) {
        incidents.push_back({std::string(row.name), row.counts.died, "Delivered too often"});
      }
    }
    more = page.more && !page.queues.empty();
    after = more ? std::string(page.queues.back().name) : "";
  }
  return incidents;
}

}  // namespace

ServiceInfo describe_queue() {
  ServiceInfo info = describe<queue::State>();
  info.live = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const queue::QueueStats usage = stats_of<queue::State>(machine, now);
    return {{{"queues", usage.queues},
             {"ready", usage.counts.waiting},
             {"delayed", usage.counts.delayed},
             {"in_flight", usage.counts.in_flight},
             {"dead", usage.counts.dead}},
            usage.counts.died};
  };
  info.incidents = queues_with_dead;
  // A queue that keeps producing dead letters is reported at most once a minute.
  info.incident_text = {.kind = "dead",
                        .one = "1 dead message in {name}",
                        .many = "{count} dead messages in {name}",
                        .pause = Duration::seconds(60)};
  return info;
}

}  // namespace quorate::service
