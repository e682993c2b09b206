// SPDX-License-Identifier: Apache-2.0
// SubscriptionMonitor: drops the Pub/Sub subscriptions of other processes from the groups that this
// node leads, as soon as it is known that those processes are gone.
//
// A group drops a listener by itself after kv::kListenerHeartbeatTimeout without a heartbeat, but
// each new leader starts that wait again. Meanwhile PUBLISH and PUBSUB NUMSUB count subscribers
// that no longer exist. This monitor uses what the node knows about its peers instead, which an
// election does not change. It finds the process of a listener in the listener's id:
//
//   listener id = node (16 bits), low bits of its incarnation (16 bits), random (32 bits)
//
// A wrong guess loses no message silently: a node that is dropped disconnects its subscribers.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <utility>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "kv/client/api.h"
#include "node/node.h"
#include "os/net.h"

namespace quorate::server {

// A node whose id does not fit is encoded as node 0, so only the timeout drops its listeners.
[[nodiscard]] uint64_t encode_listener_id(NodeId node, uint64_t incarnation, uint64_t random);

class SubscriptionMonitor {
 public:
  // The arguments must outlive this object.
  SubscriptionMonitor(node::Node& node, const os::Net& net, kv::Api& kv)
      : node_(node), net_(net), kv_(kv) {}

  // Should be called several times a second.
  void poll(Instant now);

 private:
  void update_peers(Instant now);
  void check_group(GroupId group, Duration leader_uptime, Instant now);
  [[nodiscard]] bool is_gone(uint64_t listener, Duration leader_uptime, Instant now) const;

  node::Node& node_;
  const os::Net& net_;
  kv::Api& kv_;
  Instant next_poll_at_;
  std::map<NodeId, Instant> silent_since_;
  std::map<GroupId, Instant> leading_since_;
  std::set<std::pair<GroupId, uint64_t>> drops_in_flight_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::server
