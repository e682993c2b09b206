// SPDX-License-Identifier: Apache-2.0
// RespTopology: provides the slot map for Redis Cluster clients. It builds the map from this node's
// groups and its copy of the cluster map.
#pragma once

#include <string>
#include <vector>

#include "node/node.h"
#include "node/placement.h"
#include "resp/client/topology.h"
#include "resp/frontend.h"

namespace quorate::server {

class RespTopology final : public resp::Topology {
 public:
  // The references must outlive this object. `resp_address` is this node's address for Redis
  // clients, and `sentinel` that of its Sentinel port, if it has one.
  RespTopology(node::Node& node, node::PlacementDriver& placement, std::string resp_address,
               std::string sentinel)
      : node_(node),
        placement_(placement),
        resp_address_(std::move(resp_address)),
        sentinel_address_(std::move(sentinel)) {}

  // Responds to a request from the RespTopology of another node.
  [[nodiscard]] std::string handle_peer_request(resp::Frontend& frontend,
                                                std::string_view request) const;

  [[nodiscard]] resp::ClusterView view() override;
  [[nodiscard]] bool is_leader_of(GroupId group) override;
  [[nodiscard]] uint64_t make_listener_id(uint64_t random) override;
  void request_client_list(NodeId node, UniqueFunction<void(std::string_view lines)> done) override;
  void request_cursor(uint64_t cursor, UniqueFunction<void(std::string_view)> done) override;
  void request_sentinels(UniqueFunction<void(std::vector<resp::NodeView>)> done) override;
  void pause_other_nodes(Duration time, bool pauses_reads,
                         UniqueFunction<void(bool)> done) override;
  void kill_or_unblock_clients(NodeId node, std::string_view command,
                               UniqueFunction<void(std::optional<uint64_t>)> done) override;

 private:
  struct Response {
    NodeId node;
    std::string text;  // empty if the node has not responded
  };
  // Sends the request to the other live nodes that serve Redis clients. If `first_response_only` is
  // true, it calls `done` at the first non-empty response instead of waiting for all nodes.
  void broadcast(std::string_view request, bool first_response_only,
                 UniqueFunction<void(const std::vector<Response>&)> done);
  [[nodiscard]] resp::SlotRangeView slots_of(const meta::Group& group) const;

  node::Node& node_;
  node::PlacementDriver& placement_;
  const std::string resp_address_;
  const std::string sentinel_address_;
};

}  // namespace quorate::server
