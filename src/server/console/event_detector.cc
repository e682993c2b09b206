// SPDX-License-Identifier: Apache-2.0
#include "server/console/event_detector.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "server/services/all_services.h"

namespace quorate::server {

namespace {

using Severity = ClusterEvent::Severity;

// A group is reported only if it has no leader for this long. That is enough for several elections,
// so a normal failover is not reported as an outage.
constexpr Duration kLeaderlessGrace = Duration::seconds(2);
// To avoid duplicate events, only the meta group's leader records that a node went down or came
// back. Every other node remembers the change for this long, in case it becomes that leader and
// must record the event. In addition, a node records no such events for this long after its own
// startup.
constexpr Duration kUnrecordedEventTtl = Duration::seconds(5);
// A node counts as down at most this long after its groups have elected other leaders.
constexpr Duration kFailureDetectionDelay = Duration::seconds(5);
constexpr Duration kLagThreshold = Duration::seconds(1);

std::string title_of(NodeId node) { return str_format("Node {}", node); }

std::string pluralize(uint64_t count, const std::string& singular, const std::string& plural) {
  return str_format("{} {}", count, count == 1 ? singular : plural);
}

// Formats groups for a title, such as "group 41", "groups 3, 7 and 12" or "14 groups".
std::string describe_groups(const std::vector<GroupId>& groups) {
  constexpr size_t kGroupsListedMax = 4;
  if (groups.size() > kGroupsListedMax) {
    return str_format("{} groups", groups.size());
  }
  std::string text = groups.size() == 1 ? "group " : "groups ";
  for (size_t i = 0; i < groups.size(); ++i) {
    if (i != 0) {
      text += i + 1 == groups.size() ? " and " : ", ";
    }
    text += std::to_string(groups[i].value());
  }
  return text;
}

std::string format_seconds(Duration duration) {
  const int64_t tenths = (duration.millis() + 50) / 100;
  if (tenths >= 100) {
    return str_format("{} s", tenths / 10);
  }
  return str_format("{}.{} s", tenths / 10, tenths % 10);
}

void replace(std::string& text, std::string_view placeholder, const std::string& value) {
  if (const size_t at = text.find(placeholder); at != text.npos) {
    text.replace(at, placeholder.size(), value);
  }
}

bool is_alive(const http::ClusterStatus& status, NodeId node) {
  return std::ranges::any_of(
      status.nodes, [node](const http::NodeStatus& row) { return row.id == node && row.alive; });
}

bool is_meta_leader(const http::ClusterStatus& status) { return status.meta_leader == status.node; }

}  // namespace

std::vector<ClusterEvent> EventDetector::update(StatusUpdate update) {
  events_.clear();
  if (started_at_ == Instant::never()) {
    started_at_ = update.now;
    ClusterEvent& event =
        add_event(Severity::kNote, "started", title_of(update.status.node) + " started",
                  "Version " + update.status.version);
    if (update.status.damaged_regions_at_startup != 0) {
      event.severity = Severity::kWarning;
      event.detail +=
          str_format("; {} on its disk", pluralize(update.status.damaged_regions_at_startup,
                                                   "corrupted section", "corrupted sections"));
    }
  }
  check_nodes(update);
  check_leaders(update);
  check_leaderless(update);
  check_incidents(update);
  return std::exchange(events_, {});
}

ClusterEvent& EventDetector::add_event(Severity severity, std::string kind, std::string title,
                                       std::string detail) {
  ClusterEvent& event = events_.emplace_back();
  event.severity = severity;
  event.kind = std::move(kind);
  event.title = std::move(title);
  event.detail = std::move(detail);
  return event;
}

void EventDetector::check_leaders(const StatusUpdate& update) {
  std::erase_if(deposed_at_, [&update](const auto& change) {
    return update.now - change.second > kFailureDetectionDelay + kUnrecordedEventTtl;
  });
  std::vector<GroupId> won_groups;
  std::vector<NodeId> previous_leaders;
  for (const http::GroupStatus& group : update.status.groups) {
    if (group.leader.none()) {
      continue;
    }
    NodeId& leader = leaders_[group.id];
    if (!leader.none() && leader != group.leader) {
      deposed_at_[{leader, group.id}] = update.now;
    }
    if (group.leader == update.status.node && leader != group.leader) {
      won_groups.push_back(group.id);
      if (!leader.none() && !std::ranges::contains(previous_leaders, leader)) {
        previous_leaders.push_back(leader);
      }
    }
    leader = group.leader;
  }
  if (won_groups.empty()) {
    return;
  }
  std::string detail;
  for (const NodeId node : previous_leaders) {
    if (!detail.empty()) {
      detail += ". ";
    }
    detail += title_of(node);
    if (!is_alive(update.status, node)) {
      detail += " does not respond";
    } else if (won_groups.size() == 1) {
      detail += " led it before";
    } else {
      detail += " led before";
    }
  }
  add_event(Severity::kNote, "leader",
            str_format("{} leads {}", title_of(update.status.node), describe_groups(won_groups)),
            std::move(detail));
}

// Reports groups without a leader. Only a group's first live voter does so, to avoid duplicate
// events.
void EventDetector::check_leaderless(const StatusUpdate& update) {
  std::vector<GroupId> leaderless_groups;
  std::string detail;
  for (const http::GroupStatus& group : update.status.groups) {
    if (!group.leader.none() || group.voters.empty()) {
      leaderless_since_.erase(group.id);
      continue;
    }
    Instant& since = leaderless_since_.try_emplace(group.id, update.now).first->second;
    if (since == Instant::never() || update.now - since <= kLeaderlessGrace) {
      continue;
    }
    since = Instant::never();
    const auto alive = [&update](NodeId node) { return is_alive(update.status, node); };
    const auto first_live_voter = std::ranges::find_if(group.voters, alive);
    if (first_live_voter != group.voters.end() && *first_live_voter == update.status.node) {
      leaderless_groups.push_back(group.id);
      const auto dead_count =
          group.voters.size() - static_cast<size_t>(std::ranges::count_if(group.voters, alive));
      const std::string replica_count_text = pluralize(group.voters.size(), "replica", "replicas");
      if (dead_count == 0) {
        detail = str_format("All {} respond, but some may be halted or have lost data",
                            replica_count_text);
      } else {
        detail = str_format("{} of {} do not respond", dead_count, replica_count_text);
      }
    }
  }
  if (!leaderless_groups.empty()) {
    const std::string verb = leaderless_groups.size() == 1 ? " has no leader" : " have no leader";
    std::string title = describe_groups(leaderless_groups) + verb;
    if (title[0] == 'g') {
      title[0] = 'G';
    }
    add_event(Severity::kFailure, "leaderless", std::move(title), std::move(detail));
  }
}

void EventDetector::check_nodes(const StatusUpdate& update) {
  const bool is_recorder = is_meta_leader(update.status);
  const bool is_first_poll = nodes_.empty();
  std::map<NodeId, ObservedNode> previous_nodes = std::exchange(nodes_, {});
  for (const http::NodeStatus& node_status : update.status.nodes) {
    if (node_status.state == "removed") {
      continue;  // a removed node stays in the cluster map only so that it can be rejected
    }
    const auto previous = previous_nodes.find(node_status.id);
    ObservedNode& node = nodes_[node_status.id];
    if (previous != previous_nodes.end()) {
      node = std::move(previous->second);
      previous_nodes.erase(previous);
    } else {
      node.state = node_status.state;
      node.alive = node_status.alive;
      if (is_recorder && !is_first_poll) {
        add_event(Severity::kNote, "joined", title_of(node_status.id) + " joined",
                  node_status.raft_address);
      }
    }
    if (is_recorder && node.state != node_status.state && node_status.state == "draining") {
      add_event(
          Severity::kNote, "leaving",
          title_of(node_status.id) + (node_status.evicted ? " is being replaced" : " is leaving"),
          "Its groups are moved to other nodes");
    }
    node.state = node_status.state;
    check_liveness(node_status, node, update);
    check_lag(node_status, node, update);
  }
  for (const auto& [id, node] : previous_nodes) {
    if (is_recorder) {
      add_event(Severity::kNote, "removed", title_of(id) + " was removed");
    }
  }
}

void EventDetector::check_liveness(const http::NodeStatus& node_status, ObservedNode& node,
                                   const StatusUpdate& update) {
  if (node_status.alive == node.alive) {
    node.changed_at = Instant::never();
    return;
  }
  if (node.changed_at == Instant::never()) {
    node.changed_at = update.now;
  }
  if (update.now - started_at_ >= kUnrecordedEventTtl && is_meta_leader(update.status)) {
    const std::string name = title_of(node_status.id);
    if (node_status.alive) {
      add_event(Severity::kNote, "up", name + " responds again");
    } else {
      const uint64_t led_count = count_led_groups(node_status.id, node.changed_at);
      add_event(Severity::kWarning, "down", name + " does not respond",
                led_count == 0 ? "" : "It led " + pluralize(led_count, "group", "groups"));
    }
  } else if (update.now - started_at_ >= kUnrecordedEventTtl &&
             update.now - node.changed_at < kUnrecordedEventTtl) {
    return;  // this node may still become the meta leader, and must then record the change
  }
  node.alive = node_status.alive;
  node.changed_at = Instant::never();
}

// The groups of a silent node may have elected new leaders before the node counts as down.
uint64_t EventDetector::count_led_groups(NodeId node, Instant silent_since) const {
  return static_cast<uint64_t>(std::ranges::count_if(leaders_, [&](const auto& entry) {
    const auto& [group, leader] = entry;
    const auto deposed = deposed_at_.find({node, group});
    return leader == node || (deposed != deposed_at_.end() &&
                              silent_since - deposed->second <= kFailureDetectionDelay);
  }));
}

void EventDetector::check_lag(const http::NodeStatus& node_status, ObservedNode& node,
                              const StatusUpdate& update) {
  const auto lag = update.lags.find(node_status.id);
  const bool is_lagging =
      lag != update.lags.end() && lag->second >= kLagThreshold && node_status.alive;
  if (is_lagging && node.lagging_since == Instant::never()) {
    node.lagging_since = update.now - lag->second;
  }
  if (is_lagging != node.is_lagging && is_meta_leader(update.status)) {
    const std::string name = title_of(node_status.id);
    if (is_lagging) {
      add_event(Severity::kWarning, "behind", name + " is falling behind",
                str_format("It lacks entries that are {} old", format_seconds(lag->second)));
    } else if (node_status.alive) {
      add_event(Severity::kNote, "caught_up", name + " has caught up",
                "It was behind for " + format_seconds(update.now - node.lagging_since));
    }
  }
  node.is_lagging = is_lagging;
  if (!is_lagging) {
    node.lagging_since = Instant::never();
  }
}

void EventDetector::check_incidents(StatusUpdate& update) {
  std::map<MachineKey, IncidentState> previous_states = std::exchange(incident_states_, {});
  for (const auto& [machine, total] : update.incidents) {
    const auto previous = previous_states.find(machine);
    // A group's leader records an event when an incident counter grows. A new leader's first poll
    // only reads the counters, because the previous leader has recorded the earlier incidents.
    const bool is_first_poll = previous == previous_states.end();
    IncidentState& incident_state = incident_states_[machine];
    if (!is_first_poll) {
      incident_state = std::move(previous->second);
    }
    if (total == incident_state.total || update.now < incident_state.suppressed_until) {
      continue;
    }
    incident_state.total = total;
    std::map<std::string, uint64_t> counts = std::exchange(incident_state.counts, {});
    for (const verb::IncidentCount& incident : update.list_incidents(machine)) {
      incident_state.counts[incident.name] = incident.count;
      if (!is_first_poll && incident.count > counts[incident.name]) {
        report_incident(machine.second, incident, incident.count - counts[incident.name]);
        incident_state.suppressed_until =
            update.now + service_info(machine.second).incident_text.report_interval;
      }
    }
  }
}

void EventDetector::report_incident(state::ServiceId service, const verb::IncidentCount& incident,
                                    uint64_t increase) {
  const verb::IncidentTemplates& text = service_info(service).incident_text;
  const std::string& name = incident.name;
  std::string title(increase == 1 ? text.singular : text.plural);
  replace(title, "{count}", std::to_string(increase));
  replace(title, "{name}", is_plain_text(name) ? name : percent_encode(name));
  ClusterEvent& event = add_event(text.is_failure ? Severity::kFailure : Severity::kWarning,
                                  std::string(text.kind), std::move(title), incident.detail);
  event.service = service;
  event.name = name;
}

}  // namespace quorate::server
