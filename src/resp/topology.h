// SPDX-License-Identifier: Apache-2.0
// Topology: what the commands of Redis Cluster need to know of the nodes; the server implements it.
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
  std::string host;  // where Redis clients find it; empty: nowhere
  uint16_t port = 0;
  uint16_t peer_port = 0;  // where its peers find it
  bool alive = false;
};

// The slots of one group.
struct SlotsView {
  uint16_t first = 0;
  uint16_t last = 0;  // belongs to them
  NodeId leader;      // zero: none is known now
  std::vector<NodeId> others;
  GroupId group = {};  // none: the cluster has not been founded yet
};

struct ClusterView {
  NodeId self;
  uint64_t cluster_id = 0;
  uint64_t epoch = 0;            // grows with each change of the map
  std::vector<NodeView> nodes;   // by number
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
  // Commands of the group that this node is given take effect in the order in which they come.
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
