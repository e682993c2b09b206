// SPDX-License-Identifier: Apache-2.0
// Collects what the web console shows about each service (verb/service_info.h), from the groups
// that this node leads.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "node/node.h"
#include "server/console/event_detector.h"
#include "verb/service_info.h"

namespace quorate::server {

// The name of a service in the console's URLs and live data. kNode stands for all services.
[[nodiscard]] std::string_view console_name(state::ServiceId service);

struct LedGroupsSummary {
  using Counts = std::vector<std::pair<std::string, uint64_t>>;
  std::map<state::ServiceId, Counts> counts;  // includes counts that are zero
  EventDetector::IncidentTotals incidents;
};
[[nodiscard]] LedGroupsSummary inspect_led_groups(node::Node& node);
[[nodiscard]] std::vector<verb::IncidentCount> list_incidents(node::Node& node,
                                                              EventDetector::MachineKey machine);

}  // namespace quorate::server
