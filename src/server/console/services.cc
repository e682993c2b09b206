// SPDX-License-Identifier: Apache-2.0
#include "server/console/services.h"

#include <utility>

#include "server/all_services.h"

namespace quorate::server {
namespace {

void add(const verb::ConsoleSummary& live, LedGroupsSummary::Counts& sums) {
  sums.resize(live.counts.size());
  for (size_t i = 0; i < sums.size(); ++i) {
    sums[i].first = live.counts[i].first;
    sums[i].second += live.counts[i].second;
  }
}

// Returns the counters of all services, each set to zero. With these defaults, a node reports every
// counter even if it leads no group.
const std::map<state::ServiceId, LedGroupsSummary::Counts>& zeros() {
  static const std::map<state::ServiceId, LedGroupsSummary::Counts> kZeros = [] {
    std::map<state::ServiceId, LedGroupsSummary::Counts> zeros;
    for (const verb::ServiceInfo& service : all_services()) {
      add(service.live(*service.make(nullptr), Stamp()), zeros[service.id]);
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
  const verb::ServiceName& name = info_of(service).name;
  return name.view.empty() ? name.many : name.view;
}

LedGroupsSummary inspect_led_groups(node::Node& node) {
  LedGroupsSummary led;
  led.counts = zeros();
  for (const GroupId group : node.group_ids()) {
    if (!std::as_const(node).group(group)->leads()) {
      continue;
    }
    for (const verb::ServiceInfo& service : all_services()) {
      const state::LocalReadView here = node.peek(group, service.id);
      if (here.machine != nullptr) {
        const verb::ConsoleSummary live = service.live(*here.machine, here.now);
        add(live, led.counts[service.id]);
        led.incidents[{group, service.id}] = live.incidents;
      }
    }
  }
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.live_in_memory != nullptr) {
      add(service.live_in_memory(node.cache()), led.counts[service.id]);
    }
  }
  return led;
}

std::vector<verb::IncidentCount> list_incidents(node::Node& node, EventDetector::Place at) {
  const auto& [group, id] = at;
  const state::LocalReadView here = node.peek(group, id);
  if (here.machine == nullptr) {
    return {};
  }
  return info_of(id).incidents(*here.machine, here.now);
}

}  // namespace quorate::server
