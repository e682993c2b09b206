// SPDX-License-Identifier: Apache-2.0
// Sentinel: lets every node act as a Redis Sentinel, so that the clients of a dead node find
// another node.
//
// The "master" is the leader of the default keyspace, which saves its clients a hop. Every node
// accepts every command, so a change of leader is not announced. A switch is only announced when a
// node that was reported as the master has died.
#pragma once

#include <set>
#include <string>

#include "resp/backend.h"
#include "resp/pubsub/subscribers.h"
#include "resp/topology.h"

namespace quorate::resp {

class Sentinel {
 public:
  Sentinel(Backend& backend, Topology& topology, Subscribers& subscribers)
      : backend_(backend), topology_(topology), subscribers_(subscribers) {}

  // Returns the master for this name, or null if this node is cut off from the majority.
  [[nodiscard]] const NodeView* master(const ClusterView& view, std::string_view name);
  // Polls for dead nodes as long as any client is subscribed to +switch-master.
  void watch();

 private:
  void check_failover();

  Backend& backend_;
  Topology& topology_;
  Subscribers& subscribers_;
  std::set<std::string, std::less<>> names_;  // the master names that clients use
  std::set<NodeId> named_;
  bool is_watching_ = false;
};

}  // namespace quorate::resp
