// SPDX-License-Identifier: Apache-2.0
// Finds the zones and hosts whose failure would leave a Raft group without a majority.
//
// A zone or host that contains all nodes is not reported, and neither is a group that has too few
// voters to survive any failure.
#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/ids.h"
#include "http/admin.h"
#include "meta/types.h"

namespace quorate::server {

struct QuorumRisk {
  std::string zone;
  std::string host;  // empty: the whole zone
  std::vector<GroupId> groups;

  [[nodiscard]] std::string describe() const;
};

[[nodiscard]] std::vector<QuorumRisk> find_quorum_risks(const http::ClusterStatus& status);
// Says how many hosts may be lost now, and whether another replication factor would allow more. The
// text is empty while a group has no majority. REQUIRES: mark_must_run_nodes() has been called.
[[nodiscard]] std::string describe_redundancy(const meta::ClusterMap& map,
                                              const http::ClusterStatus& status);
// Formats group ids for a message, such as "1,4,7" or "1,2,3,4,5,6,7,8 and 90 more".
[[nodiscard]] std::string format_groups(const std::vector<GroupId>& groups);

// Sets NodeStatus::stop_blocked_reason for each node that must not be stopped. A node may stop if
// every group keeps a majority of ready voters without the node's host. The result assumes that
// only one host stops at a time. The nodes in `badly_connected` do not count, since they may not
// reach each other. No voter of a group in `down_groups` may stop, even if all of them are ready.
inline void mark_must_run_nodes(http::ClusterStatus& status,
                                const std::set<NodeId>& badly_connected = {},
                                const std::set<GroupId>& down_groups = {}) {
  std::map<NodeId, bool> is_ready;
  std::map<NodeId, NodeId> host_of;  // a host is identified by its first node
  std::map<std::pair<std::string, std::string>, NodeId> hosts;
  for (const http::NodeStatus& node : status.nodes) {
    is_ready[node.id] = node.ready && !badly_connected.contains(node.id);
    if (node.host.empty()) {
      host_of[node.id] = node.id;
    } else {
      host_of[node.id] = hosts.try_emplace({node.zone, node.host}, node.id).first->second;
    }
  }
  std::map<NodeId, size_t> dependent_groups;  // number of groups that need each host
  for (const http::GroupStatus& group : status.groups) {
    std::map<NodeId, size_t> ready_by_host;
    size_t ready_count = 0;
    for (const NodeId voter : group.voters) {
      ready_by_host[host_of[voter]] += is_ready[voter] ? 1 : 0;
      if (is_ready[voter]) {
        ++ready_count;
      }
    }
    for (const auto& [host, ready_on_host] : ready_by_host) {
      const bool is_down = group.leader.none() && down_groups.contains(group.id);
      if (is_down || 2 * (ready_count - ready_on_host) <= group.voters.size()) {
        ++dependent_groups[host];
      }
    }
  }
  for (http::NodeStatus& node : status.nodes) {
    const size_t groups = dependent_groups[host_of[node.id]];
    if (status.identity.empty()) {
      node.stop_blocked_reason = "this node does not know the groups of the cluster";
    } else if (groups != 0) {
      node.stop_blocked_reason = str_format("{}{} would have no majority of ready nodes{}", groups,
                                            groups == 1 ? " group" : " groups",
                                            badly_connected.empty() ? "" : " with working links");
    }
  }
}

}  // namespace quorate::server
