// SPDX-License-Identifier: Apache-2.0
// Topology: the interface through which commands such as CLUSTER and SENTINEL learn the nodes and
// leaders of the cluster, and reach other nodes. It is implemented in src/server.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"

namespace quorate::resp {

struct NodeView {
  NodeId id;
  std::string host;  // the advertised Redis address; empty if the node has none
  uint16_t port = 0;
  uint16_t peer_port = 0;  // the port for connections from other nodes
  bool alive = false;
};

// A range of hash slots, with the Raft group that serves it and that group's replicas.
struct SlotRangeView {
  uint16_t first = 0;
  uint16_t last = 0;  // inclusive
  NodeId leader;      // zero if no leader is known
  std::vector<NodeId> followers;
  GroupId group = {};  // none if the cluster has not been initialized yet
};

struct ClusterView {
  NodeId self;
  uint64_t cluster_id = 0;
  uint64_t epoch = 0;                // increases with each change of the slot map
  std::vector<NodeView> nodes;       // sorted by id
  std::vector<SlotRangeView> slots;  // ascending
  [[nodiscard]] const NodeView* node(NodeId id) const {
    for (const NodeView& candidate : nodes) {
      if (candidate.id == id) {
        return &candidate;
      }
    }
    return nullptr;
  }
  // True if this node can reach a majority of the group's replicas. If another node leads the
  // group, reaching that leader is enough.
  [[nodiscard]] bool reaches_majority(const SlotRangeView& group) const {
    const auto is_alive = [this](NodeId id) { return node(id) != nullptr && node(id)->alive; };
    const auto alive = static_cast<size_t>(std::ranges::count_if(group.followers, is_alive));
    const size_t voters = group.followers.size() + (group.leader.none() ? 0 : 1);
    if (group.leader == self) {
      return 2 * (alive + 1) > voters;
    }
    return is_alive(group.leader) || 2 * alive > voters;
  }
};

class Topology {
 public:
  virtual ~Topology() = default;
  [[nodiscard]] virtual ClusterView view() = 0;
  // True if this node leads the group. Writes from this node then need no forwarding, so they are
  // applied in the order in which they were sent.
  [[nodiscard]] virtual bool is_leader_of(GroupId group) = 0;
  // Turns a random number into an id under which the groups can store subscriptions of this node.
  [[nodiscard]] virtual uint64_t make_listener_id(uint64_t random) { return random; }
  // Asks another node for its part of CLIENT LIST (Frontend::list_clients).
  virtual void request_client_list(NodeId, UniqueFunction<void(std::string_view lines)> done) {
    done("");
  }
  // A client may continue a SCAN on another node than the one that issued its cursor. This asks the
  // other nodes for the cursor's scan position (Frontend::find_cursor). `done` gets an empty
  // position if none of them knows the cursor.
  virtual void request_cursor(uint64_t, UniqueFunction<void(std::string_view position)> done) {
    done("");
  }
  // Returns the other live nodes that have a Sentinel port, with the address of that port.
  virtual void request_sentinels(UniqueFunction<void(std::vector<NodeView>)> done) { done({}); }
  // Applies a CLIENT PAUSE on the other live nodes. `done` gets false if any node has not confirmed
  // it.
  virtual void pause_other_nodes(Duration, bool /*blocks_reads*/, UniqueFunction<void(bool)> done) {
    done(true);
  }
  // Runs a CLIENT KILL or CLIENT UNBLOCK on another node. `done` gets the number of affected
  // clients, or nothing if that node has not confirmed the command.
  virtual void kill_or_unblock_clients(NodeId, std::string_view /*command*/,
                                       UniqueFunction<void(std::optional<uint64_t> count)> done) {
    done(std::nullopt);
  }
};

}  // namespace quorate::resp
