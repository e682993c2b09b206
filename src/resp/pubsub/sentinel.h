// SPDX-License-Identifier: Apache-2.0
// Sentinel: implements a node's optional Redis Sentinel port. Clients use it to find another node
// when theirs has died.
//
// The leader of the default keyspace is reported as the "master", so that requests need not be
// forwarded. A failover is announced only when a reported master has died. After any other leader
// change, clients can stay connected, because every node accepts every command.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "resp/client/backend.h"
#include "resp/client/topology.h"
#include "resp/pubsub/subscribers.h"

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
  // Returns one line of INFO for each master name in names().
  [[nodiscard]] std::vector<std::string> describe_masters();
  // Starts periodic checks of the nodes that clients were given as the master. If such a node has
  // died, a failover is announced. The checks continue as long as any client is subscribed.
  void watch();

 private:
  void check_failover();

  Backend& backend_;
  Topology& topology_;
  Subscribers& subscribers_;
  std::vector<std::string> names_;
  std::set<NodeId> reported_masters_;  // the nodes that were reported as the master
  bool is_watching_ = false;
};

}  // namespace quorate::resp
