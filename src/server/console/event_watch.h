// SPDX-License-Identifier: Apache-2.0
// EventWatch: finds events by comparing the present view of the cluster with that of a second ago.
//
// An event is recorded by one node: events of a group by its leader, events of a node by the leader
// of the meta group. That leader may itself be the node that died. So each node remembers for a
// while what the leader should have recorded, and records it if it becomes the leader.
//
// The class is pure: it receives the current state and returns events.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "http/admin.h"
#include "server/console/event.h"
#include "verb/service_info.h"

namespace quorate::server {

class EventWatch {
 public:
  // A Place identifies the state machine of one service in one group.
  using Place = std::pair<GroupId, state::ServiceId>;
  // An incident is a problem that a service reports for an object, such as a deadlock. Totals has a
  // number for each Place that changes whenever its incidents change (verb/service_info.h).
  using Totals = std::map<Place, uint64_t>;
  struct StatusUpdate {
    const http::ClusterStatus& status;
    const std::map<NodeId, Duration>& lags;  // only nodes that are behind
    const Totals& incidents;                 // of groups that this node leads
    // Lists the incidents, such as deadlocks, of one service in one group. This is expensive, so it
    // is called only when their entry in Totals has changed.
    UniqueFunction<std::vector<verb::Incident>(Place)> list_incidents;
    Instant now;
  };

  [[nodiscard]] std::vector<Event> update(StatusUpdate update);

 private:
  struct Node {
    std::string state;
    bool alive = true;  // as of the last change that was handled
    // Since when the node's real liveness has differed from `alive`; never() if it does not.
    Instant changed_at = Instant::never();
    Instant behind_since = Instant::never();
    bool is_behind = false;  // as of the previous update()
  };
  struct Led {
    uint64_t total = 0;                        // when the incidents were last listed
    std::map<std::string, uint64_t> counts{};  // incidents so far, by object name
    Instant quiet_until;
  };

  void check_leaders(const StatusUpdate& update);
  void check_leaderless(const StatusUpdate& update);
  void check_nodes(const StatusUpdate& update);
  void check_liveness(const http::NodeStatus& now, Node& node, const StatusUpdate& update);
  void check_lag(const http::NodeStatus& now, Node& node, const StatusUpdate& update);
  void check_incidents(StatusUpdate& update);
  void report(state::ServiceId service, const verb::Incident& incident, uint64_t grown);
  Event& add(Event::Weight weight, std::string kind, std::string title, std::string detail = "");

  Instant begun_ = Instant::never();
  std::map<GroupId, NodeId> leaders_;
  // The time since which each group has had no leader; never() once that has been handled.
  std::map<GroupId, Instant> leaderless_;
  std::map<NodeId, Node> nodes_;
  std::map<Place, Led> led_;
  std::vector<Event> events_;  // found by the current update()
};

}  // namespace quorate::server
