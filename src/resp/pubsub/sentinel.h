// SPDX-License-Identifier: Apache-2.0
// Sentinel: implements a node's optional Redis Sentinel port. Clients use it to find another node
// when theirs has died.
//
// The "master" is the leader of the default keyspace, so that requests need not be forwarded. Every
// node accepts every command, so a change of leader is not announced. A switch is only announced
// when a node that was reported as the master has died.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "resp/backend.h"
#include "resp/pubsub/subscribers.h"
#include "resp/topology.h"

namespace quorate::resp {

class Sentinel {
 public:
  Sentinel(Backend& backend, Topology& topology, Subscribers& subscribers)
      : backend_(backend), topology_(topology), subscribers_(subscribers) {}

  void set_names(std::vector<std::string> names) { names_ = std::move(names); }
  // The master names that clients may ask for. All names resolve to the same node.
  [[nodiscard]] const std::vector<std::string>& names() const { return names_; }
  // Returns the master, or null if this node is cut off from the majority.
  [[nodiscard]] const NodeView* master(const ClusterView& view);
  // Returns the description of each master for INFO.
  [[nodiscard]] std::vector<std::string> describe_masters();
  // Starts to check periodically whether a reported master has died, in order to announce the
  // failover. The checks continue as long as any client is subscribed.
  void watch();

 private:
  void check_failover();

  Backend& backend_;
  Topology& topology_;
  Subscribers& subscribers_;
  std::vector<std::string> names_;
  std::set<NodeId> named_;  // the nodes that were reported as the master
  bool is_watching_ = false;
};

}  // namespace quorate::resp
