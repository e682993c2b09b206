// SPDX-License-Identifier: Apache-2.0
#include "service/queue/frontend/describe.h"

#include "service/queue/state.h"
#include "verb/service_info.h"

namespace quorate::service {
namespace {

using verb::ObjectCharts;

std::vector<IncidentCount> dead_letter_incidents(const AnyMachine& machine, Stamp) {
  std::vector<IncidentCount> incidents;
  for (const auto& [name, dead_letter_count] :
       machine_cast<queue::State>(&machine)->summary().dead_lettered_counts()) {
    incidents.push_back({std::string(name), dead_letter_count, "Delivered too often"});
  }
  return incidents;
}

constexpr ObjectCharts::Line kQueueLines[] = {
    {"ready"}, {"in_flight"}, {"produced", true}, {"acknowledged", true}};

std::vector<ObjectCharts::Activity> find_active_queues(const AnyMachine& machine, Stamp, Duration) {
  std::vector<ObjectCharts::Activity> active;
  for (const auto& [name, messages] :
       machine_cast<queue::State>(&machine)->summary().drain_activity()) {
    active.push_back({{.name = name}, messages});
  }
  return active;
}

std::optional<ObjectCharts::Values> sample_queue(const AnyMachine& machine,
                                                 ObjectCharts::Name object, Stamp now) {
  const queue::State& state = *machine_cast<queue::State>(&machine);
  const queue::Answer answer = state.query(queue::List{.prefix = object.name, .limit = 1}, now);
  const auto& queues = std::get<queue::QueuePage>(answer).queues;
  if (queues.empty() || queues.front().name != object.name) {
    return std::nullopt;
  }
  const queue::MessageCounts& counts = queues.front().counts;
  return ObjectCharts::Values{
      state.partitions_of(object.name),
      {counts.waiting, counts.in_flight, counts.produced, counts.acknowledged}};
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
  info.object_charts = {kQueueLines, find_active_queues, sample_queue};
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
