// SPDX-License-Identifier: Apache-2.0
// EventDetector: detects events by comparing the cluster's current status with its status a second
// ago.
//
// Only one node records each event. A group's leader records the events of that group. The meta
// group's leader records events about nodes, such as a node going down. That leader can itself go
// down, so every node remembers node events for a while, and records them if it becomes the leader.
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

class EventDetector {
 public:
  // A MachineKey identifies the state machine of one service in one group.
  using MachineKey = std::pair<GroupId, state::ServiceId>;
  // For each machine, a number that changes whenever its list of incidents changes. An incident is
  // a problem that a service reports, such as a deadlock (verb/service_info.h).
  using IncidentTotals = std::map<MachineKey, uint64_t>;
  struct StatusUpdate {
    const http::ClusterStatus& status;
    const std::map<NodeId, Duration>& lags;  // only nodes that are behind
    const IncidentTotals& incidents;         // only for groups that this node leads
    // Lists the incidents, such as deadlocks, of one service in one group. This is expensive, so it
    // is called only when `incidents` shows that the list has changed.
    UniqueFunction<std::vector<verb::IncidentCount>(MachineKey)> list_incidents;
    Instant now;
  };

  [[nodiscard]] std::vector<ClusterEvent> update(StatusUpdate update);

 private:
  struct ObservedNode {
    std::string state;
    bool alive = true;  // as of the last change that was handled
    // The time at which the observed node was first seen to be down, or up again. Reset to never()
    // when `alive` is updated to the new state.
    Instant changed_at = Instant::never();
    Instant lagging_since = Instant::never();
    bool is_lagging = false;  // as of the previous update()
  };
  struct IncidentState {
    uint64_t total = 0;                        // when the incidents were last listed
    std::map<std::string, uint64_t> counts{};  // incidents so far, by object name
    Instant suppressed_until;
  };

  void check_leaders(const StatusUpdate& update);
  void check_leaderless(const StatusUpdate& update);
  void check_nodes(const StatusUpdate& update);
  void check_liveness(const http::NodeStatus& node_status, ObservedNode& node,
                      const StatusUpdate& update);
  [[nodiscard]] uint64_t count_led_groups(NodeId node, Instant silent_since) const;
  void check_lag(const http::NodeStatus& node_status, ObservedNode& node,
                 const StatusUpdate& update);
  void check_incidents(StatusUpdate& update);
  void report_incident(state::ServiceId service, const verb::IncidentCount& incident,
                       uint64_t increase);
  ClusterEvent& add_event(ClusterEvent::Severity severity, std::string kind, std::string title,
                          std::string detail = "");

  Instant started_at_ = Instant::never();
  std::map<GroupId, NodeId> leaders_;
  std::map<std::pair<NodeId, GroupId>, Instant> deposed_at_;  // only the recent changes of leaders
  // The time at which each leaderless group lost its leader. After kLeaderlessGrace, the time is
  // set to never(), so that the outage is reported only once.
  std::map<GroupId, Instant> leaderless_since_;
  std::map<NodeId, ObservedNode> nodes_;
  std::map<MachineKey, IncidentState> incident_states_;
  std::vector<ClusterEvent> events_;  // found by the current update()
};

}  // namespace quorate::server
