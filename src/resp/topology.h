// SPDX-License-Identifier: Apache-2.0
// Topology: the nodes and leaders of the cluster, for CLUSTER and SENTINEL. The server implements
// it.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/ids.h"

namespace quorate::resp {

struct NodeView {
  NodeId id;
  std::string host;  // the advertised Redis address; empty if the node has none
  uint16_t port = 0;
  uint16_t peer_port = 0;  // for other nodes
  bool alive = false;
};

// The slots of one group.
struct SlotsView {
  uint16_t first = 0;
  uint16_t last = 0;  // inclusive
  NodeId leader;      // zero if no leader is known
  std::vector<NodeId> others;
  GroupId group = {};  // none before the cluster is created
};

struct ClusterView {
  NodeId self;
  uint64_t cluster_id = 0;
  uint64_t epoch = 0;            // increases with each change of the slot map
  std::vector<NodeView> nodes;   // sorted by id
  std::vector<SlotsView> slots;  // ascending
  [[nodiscard]] const NodeView* node(NodeId id) const {
    for (const NodeView& each : nodes) {
      if (each.id == id) {
        return &each;
      }
    }
    return nullptr;
  }
};

class Topology {
 public:
  virtual ~Topology() = default;
  [[nodiscard]] virtual ClusterView view() = 0;
  // True if this node leads the group, so that its proposals are applied in their order.
  [[nodiscard]] virtual bool leads(GroupId group) = 0;
  // Asks another node for the lines of its clients (Frontend::list_clients).
  virtual void ask_for_clients(NodeId, UniqueFunction<void(std::string_view lines)> done) {
    done("");
  }
  // Asks the other processes of this machine for a cursor of SCAN (Frontend::find_cursor).
  virtual void ask_for_cursor(uint64_t, UniqueFunction<void(std::string_view position)> done) {
    done("");
  }
};

}  // namespace quorate::resp
