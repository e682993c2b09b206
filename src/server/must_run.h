// SPDX-License-Identifier: Apache-2.0
// A node may stop if every group keeps a majority of ready voters without it.
#pragma once

#include <algorithm>
#include <map>
#include <string>

#include "edge/http/admin.h"

namespace quorate::server {

// Sets NodeStatus::must_run, from `ready` and the voters of the groups. It holds for one node at a
// time.
inline void find_must_run(edge::http::ClusterStatus& status) {
  std::map<NodeId, bool> is_ready;
  for (const edge::http::NodeStatus& node : status.nodes) {
    is_ready[node.id] = node.ready;
  }
  std::map<NodeId, size_t> needed_by;  // so many groups
  for (const edge::http::GroupStatus& group : status.groups) {
    const auto ready = static_cast<size_t>(std::count_if(
        group.voters.begin(), group.voters.end(), [&](NodeId voter) { return is_ready[voter]; }));
    for (const NodeId voter : group.voters) {
      const size_t others = ready - (is_ready[voter] ? 1 : 0);
      needed_by[voter] += 2 * others <= group.voters.size() ? 1 : 0;
    }
  }
  for (edge::http::NodeStatus& node : status.nodes) {
    const size_t groups = needed_by[node.id];
    if (status.identity.empty()) {
      node.must_run = "the groups of the cluster are not known here";
    } else if (groups != 0) {
      node.must_run = std::to_string(groups) + (groups == 1 ? " group" : " groups") +
                      " would have no majority of ready nodes";
    }
  }
}

}  // namespace quorate::server
