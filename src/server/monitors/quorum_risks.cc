// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/quorum_risks.h"

#include <algorithm>
#include <climits>
#include <map>
#include <set>

#include "base/format.h"
#include "meta/topology.h"

namespace quorate::server {

using meta::NodeLocation;

namespace {

// Returns how many hosts may be lost, in the worst case, without any group losing its majority of
// ready voters. The result is negative if a group has no such majority now.
int count_spare_hosts(const http::ClusterStatus& status) {
  std::map<NodeId, NodeId> host_of;  // for ready nodes; a host is identified by its first node
  std::map<NodeLocation, NodeId> hosts;
  for (const http::NodeStatus& node : status.nodes) {
    if (node.ready) {
      const NodeId first = hosts.try_emplace({node.zone, node.host}, node.id).first->second;
      host_of[node.id] = node.host.empty() ? node.id : first;
    }
  }
  // The rule for stopping a node also knows of broken links, and of groups that cannot elect.
  const bool may_any_node_stop = std::ranges::all_of(
      status.nodes, [](const http::NodeStatus& node) { return node.stop_blocked_reason.empty(); });
  int spare_min = may_any_node_stop ? INT_MAX : 0;
  for (const http::GroupStatus& group : status.groups) {
    std::map<NodeId, size_t> voters_by_host;
    size_t ready_voters = 0;
    for (const NodeId voter : group.voters) {
      if (host_of.contains(voter)) {
        ++voters_by_host[host_of[voter]];
        ++ready_voters;
      }
    }
    int spare = -1;
    for (; 2 * ready_voters > group.voters.size(); ++spare) {
      const auto fullest =
          std::ranges::max_element(voters_by_host, {}, [](auto& each) { return each.second; });
      ready_voters -= std::exchange(fullest->second, 0);
    }
    spare_min = std::min(spare_min, spare);
  }
  return spare_min;
}

std::string describe_better_replication(const meta::ClusterMap& map, size_t spare_hosts) {
  const std::vector<meta::CandidateNode> nodes = meta::primary_nodes(map);
  const size_t current = map.settings.replication;
  if (current >= nodes.size()) {
    return "";
  }
  const auto spare_hosts_with = [&nodes](size_t replicas) {
    return (replicas - 1) / 2 / meta::FailureDomainLimits(nodes, replicas).per_host_max();
  };
  if (spare_hosts < spare_hosts_with(current)) {
    return "";  // a node is down, or replicas are still being created
  }
  const size_t best = meta::best_voter_count(nodes, meta::kLargeClusterReplicas);
  if (spare_hosts_with(best) > spare_hosts) {
    return str_format(" 'quorate cluster set-replication {}' would raise that to {}.", best,
                      spare_hosts_with(best));
  }
  if (current == best && best < meta::kLargeClusterReplicas &&
      nodes.size() >= meta::kLargeClusterReplicas) {
    return " It keeps 3 replicas, because 5 would put a majority into one zone or host.";
  }
  return "";
}

}  // namespace

std::string describe_redundancy(const meta::ClusterMap& map, const http::ClusterStatus& status) {
  const int spare = count_spare_hosts(status);
  if (spare < 0) {
    return "";
  }
  std::string text = "The cluster cannot lose any host now.";
  if (spare > 0) {
    text = str_format("The cluster can lose {}{}", spare, spare == 1 ? " host." : " hosts.");
  }
  return text + describe_better_replication(map, static_cast<size_t>(spare));
}

std::string QuorumRisk::describe() const {
  return str_format("If {} fails, {}{} will have no majority.",
                    host.empty() ? "zone " + zone : "host " + host,
                    groups.size() == 1 ? "group " : "groups ", format_groups(groups));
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
  return str_format("{} and {} more", text, groups.size() - kRiskyGroupsListedMax);
}

}  // namespace quorate::server
