// SPDX-License-Identifier: Apache-2.0
#include "server/console/services.h"

#include <utility>

#include "server/services/all_services.h"

namespace quorate::server {
namespace {

void add_counts(const verb::ConsoleSummary& summary, LedGroupsSummary::Counts& sums) {
  sums.resize(summary.counts.size());
  for (size_t i = 0; i < sums.size(); ++i) {
    sums[i].first = summary.counts[i].first;
    sums[i].second += summary.counts[i].second;
  }
}

// Returns the counters of all services, each set to zero. With these defaults, a node reports every
// counter even if it leads no group.
const std::map<state::ServiceId, LedGroupsSummary::Counts>& zero_counts() {
  static const std::map<state::ServiceId, LedGroupsSummary::Counts> kZeros = [] {
    std::map<state::ServiceId, LedGroupsSummary::Counts> zeros;
    for (const verb::ServiceInfo& service : all_services()) {
      add_counts(service.console_summary(*service.make(nullptr), Stamp()), zeros[service.id]);
    }
    return zeros;
  }();
  return kZeros;
}

}  // namespace

std::string_view console_name(state::ServiceId service) {
  if (service == state::ServiceId::kNode) {
    return "all";
  }
  const verb::ServiceName& name = service_info(service).name;
  return name.console_path.empty() ? name.plural : name.console_path;
}

LedGroupsSummary inspect_led_groups(node::Node& node) {
  LedGroupsSummary result;
  result.counts = zero_counts();
  for (const GroupId group : node.group_ids()) {
    if (!std::as_const(node).group(group)->is_leader()) {
      continue;
    }
    for (const verb::ServiceInfo& service : all_services()) {
      const state::LocalReadView view = node.peek(group, service.id);
      if (view.machine != nullptr) {
        const verb::ConsoleSummary summary = service.console_summary(*view.machine, view.now);
        add_counts(summary, result.counts[service.id]);
        result.incidents[{group, service.id}] = summary.incident_version;
      }
      if (const state::LocalReadView volatile_view =
              node.peek(state::volatile_group_of(group), service.id);
          !group.none() && volatile_view.machine != nullptr) {
        add_counts(service.console_summary(*volatile_view.machine, volatile_view.now),
                   result.counts[service.id]);
      }
    }
  }
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.cache_console_summary != nullptr) {
      add_counts(service.cache_console_summary(node.cache()), result.counts[service.id]);
    }
  }
  return result;
}

std::vector<verb::IncidentCount> list_incidents(node::Node& node,
                                                EventDetector::MachineKey machine) {
  const auto& [group, id] = machine;
  const state::LocalReadView view = node.peek(group, id);
  if (view.machine == nullptr) {
    return {};
  }
  return service_info(id).incidents(*view.machine, view.now);
}

}  // namespace quorate::server
