// SPDX-License-Identifier: Apache-2.0
// RespTopology: the slot map of Redis Cluster, from this node's groups and its copy of the meta
// map.
#pragma once

#include <string>
#include <vector>

#include "node/node.h"
#include "node/placement.h"
#include "resp/frontend.h"
#include "resp/topology.h"

namespace quorate::server {

class RespTopology final : public resp::Topology {
 public:
  // The references must outlive this object. `self` is this node's address for Redis clients.
  RespTopology(node::Node& node, node::Placement& placement, std::string self,
               std::vector<NodeId> siblings)
      : node_(node),
        placement_(placement),
        self_(std::move(self)),
        siblings_(std::move(siblings)) {}

  [[nodiscard]] resp::ClusterView view() override;
  [[nodiscard]] bool leads(GroupId group) override;
  void ask_for_clients(NodeId node, UniqueFunction<void(std::string_view lines)> done) override;
  void ask_for_cursor(uint64_t cursor, UniqueFunction<void(std::string_view)> done) override;

 private:
  [[nodiscard]] resp::SlotsView slots_of(const meta::Group& group) const;

  node::Node& node_;
  node::Placement& placement_;
  const std::string self_;
  const std::vector<NodeId> siblings_;
};

// Responds to the requests that the RespTopology of another node sends.
[[nodiscard]] std::string answer_for(resp::Frontend& frontend, std::string_view question);

}  // namespace quorate::server
