// SPDX-License-Identifier: Apache-2.0
// OutageTracker: finds the groups that have no leader at any node, while this node reaches a
// majority of the cluster and another group works.
//
// Such a group does not make this node unready. A load balancer has no better node to choose, and
// the clients of the other groups would lose their service too.
//
// While a group seems to have no leader, the node asks each live peer which groups it leads:
//   request  = kLeadersRequestTag
//   response = kLeadersRequestTag, count varint, group varint...
#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "env/clock.h"
#include "meta/types.h"
#include "node/node.h"

namespace quorate::server {

class OutageTracker {
 public:
  // `node` and `clock` must outlive this object.
  OutageTracker(node::Node& node, const env::Clock& clock) : node_(node), clock_(clock) {}
  OutageTracker(const OutageTracker&) = delete;
  OutageTracker& operator=(const OutageTracker&) = delete;

  // Must be called about once a second, unless this node hears from fewer peers than others do. In
  // that case, a group may have a leader that this node cannot ask.
  void poll(const meta::ClusterMap& map);
  [[nodiscard]] std::string handle_peer_request() const;

  // Returns true if the group's latest outage had not ended at `time`.
  [[nodiscard]] bool is_down(GroupId group, Instant time) const;
  // Returns the groups that are down now, and have been so for at least `duration`.
  [[nodiscard]] std::set<GroupId> down_for(Duration duration) const;

 private:
  struct Outage {
    Instant first_seen;
    Instant last_seen;
  };
  struct Survey {
    std::set<GroupId> led_groups;
    bool is_complete = true;  // every live peer has responded
  };

  [[nodiscard]] bool suspects_outage(const meta::ClusterMap& map) const;
  [[nodiscard]] bool reaches_majority_of(const std::vector<NodeId>& nodes) const;
  [[nodiscard]] std::set<GroupId> led_groups() const;
  void record(const Survey& survey);

  node::Node& node_;
  const env::Clock& clock_;
  std::map<GroupId, Outage> outages_;  // the latest one of each group
  ObjectLifetime lifetime_;
};

}  // namespace quorate::server
