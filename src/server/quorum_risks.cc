// SPDX-License-Identifier: Apache-2.0
#include "server/quorum_risks.h"

#include <algorithm>
#include <map>
#include <set>

#include "meta/types.h"

namespace quorate::server {

using meta::NodeLocation;

std::string QuorumRisk::sentence() const {
  return "If " + (host.empty() ? "zone " + zone : "host " + host) + " fails, " +
         (groups.size() == 1 ? "group " : "groups ") + list_of_groups(groups) +
         " will have no majority.";
}

std::vector<QuorumRisk> find_hazards(const http::ClusterStatus& status) {
  std::map<NodeLocation, std::set<NodeId>> domains;
  size_t members = 0;
  for (const http::NodeStatus& node : status.nodes) {
    if (node.state != "removed") {
      ++members;
      domains[{node.zone, ""}].insert(node.id);
      domains[{node.zone, node.host}].insert(node.id);
    }
  }
  domains.erase(NodeLocation());
  std::vector<QuorumRisk> hazards;
  for (const auto& [site, nodes] : domains) {
    QuorumRisk risk{site.zone, site.host, {}};
    for (const http::GroupStatus& group : status.groups) {
      const auto inside = static_cast<size_t>(std::ranges::count_if(
          group.voters, [&within = nodes](NodeId voter) { return within.contains(voter); }));
      if (group.voters.size() >= 3 && 2 * inside >= group.voters.size()) {
        risk.groups.push_back(group.id);
      }
    }
    if (!risk.groups.empty() && nodes.size() < members) {
      hazards.push_back(std::move(risk));
    }
  }
  return hazards;
}

std::string list_of_groups(const std::vector<GroupId>& groups) {
  constexpr size_t kListed = 8;
  std::string text;
  for (size_t at = 0; at < groups.size() && at < kListed; ++at) {
    if (at != 0) {
      text += ",";
    }
    text += std::to_string(groups[at].value());
  }
  if (groups.size() <= kListed) {
    return text;
  }
  return text + " and " + std::to_string(groups.size() - kListed) + " more";
}

}  // namespace quorate::server
