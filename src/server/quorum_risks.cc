// SPDX-License-Identifier: Apache-2.0
#include "server/quorum_risks.h"

#include <algorithm>
#include <map>
#include <set>

#include "meta/types.h"

namespace quorate::server {

using meta::NodeLocation;

std::string QuorumRisk::describe() const {
  return "If " + (host.empty() ? "zone " + zone : "host " + host) + " fails, " +
         (groups.size() == 1 ? "group " : "groups ") + format_groups(groups) +
         " will have no majority.";
}

std::vector<QuorumRisk> find_quorum_risks(const http::ClusterStatus& status) {
  std::map<NodeLocation, std::set<NodeId>> domains;
  size_t member_count = 0;
  for (const http::NodeStatus& node : status.nodes) {
    if (node.state != "removed") {
      ++member_count;
      domains[{node.zone, ""}].insert(node.id);
      domains[{node.zone, node.host}].insert(node.id);
    }
  }
  domains.erase(NodeLocation());
  std::vector<QuorumRisk> risks;
  for (const auto& [location, nodes] : domains) {
    QuorumRisk risk{location.zone, location.host, {}};
    for (const http::GroupStatus& group : status.groups) {
      const auto voters_in_domain = static_cast<size_t>(std::ranges::count_if(
          group.voters,
          [&domain_nodes = nodes](NodeId voter) { return domain_nodes.contains(voter); }));
      if (group.voters.size() >= 3 && 2 * voters_in_domain >= group.voters.size()) {
        risk.groups.push_back(group.id);
      }
    }
    if (!risk.groups.empty() && nodes.size() < member_count) {
      risks.push_back(std::move(risk));
    }
  }
  return risks;
}

std::string format_groups(const std::vector<GroupId>& groups) {
  constexpr size_t kRiskyGroupsListedMax = 8;
  std::string text;
  for (size_t at = 0; at < groups.size() && at < kRiskyGroupsListedMax; ++at) {
    if (at != 0) {
      text += ",";
    }
    text += std::to_string(groups[at].value());
  }
  if (groups.size() <= kRiskyGroupsListedMax) {
    return text;
  }
  return text + " and " + std::to_string(groups.size() - kRiskyGroupsListedMax) + " more";
}

}  // namespace quorate::server
