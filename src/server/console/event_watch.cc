// SPDX-License-Identifier: Apache-2.0
#include "server/console/event_watch.h"

#include <algorithm>
#include <utility>

#include "base/text.h"
#include "server/all_services.h"

namespace quorate::server {


namespace {

using Weight = Event::Weight;

// Long enough for several elections, so that a normal failover is not reported as an outage.
constexpr Duration kLeaderlessGrace = Duration::seconds(2);
// After this time another leader of the meta group has surely recorded everything that this node
// has seen. Changes that a node finds in the first seconds after its start are no events either.
constexpr Duration kOthersRecord = Duration::seconds(5);
constexpr Duration kBehind = Duration::seconds(1);

std::string title_of(NodeId node) { return "Node " + std::to_string(node.value()); }

std::string count_of(uint64_t count, const std::string& one, const std::string& many) {
  return std::to_string(count) + " " + (count == 1 ? one : many);
}

// "group 41", "groups 3, 7 and 12", "14 groups".
std::string text_of(const std::vector<GroupId>& groups) {
  constexpr size_t kNamed = 4;
  if (groups.size() > kNamed) {
    return std::to_string(groups.size()) + " groups";
  }
  std::string text = groups.size() == 1 ? "group " : "groups ";
  for (size_t i = 0; i < groups.size(); ++i) {
    text += i == 0 ? "" : i + 1 == groups.size() ? " and " : ", ";
    text += std::to_string(groups[i].value());
  }
  return text;
}

std::string seconds_of(Duration duration) {
  const int64_t tenths = (duration.millis() + 50) / 100;
  return tenths >= 100 ? std::to_string(tenths / 10) + " s"
                       : std::to_string(tenths / 10) + "." + std::to_string(tenths % 10) + " s";
}

void replace(std::string& text, std::string_view mark, const std::string& value) {
  if (const size_t at = text.find(mark); at != text.npos) {
    text.replace(at, mark.size(), value);
  }
}

bool is_alive(const http::ClusterStatus& status, NodeId node) {
  return std::any_of(status.nodes.begin(), status.nodes.end(),
                     [node](const http::NodeStatus& row) { return row.id == node && row.alive; });
}

bool records_nodes(const http::ClusterStatus& status) { return status.meta_leader == status.node; }

}  // namespace

std::vector<Event> EventWatch::look(Look look) {
  events_.clear();
  if (begun_ == Instant::never()) {
    begun_ = look.now;
    Event& event = add(Weight::kNote, "started", title_of(look.status.node) + " started",
                       "Version " + look.status.version);
    if (look.status.start_damages != 0) {
      event.weight = Weight::kWarning;
      event.detail += "; " +
                      count_of(look.status.start_damages, "damaged place", "damaged places") +
                      " on its disk";
    }
  }
  look_at_nodes(look);
  look_at_leaders(look);
  look_at_leaderless(look);
  look_at_incidents(look);
  return std::exchange(events_, {});
}

Event& EventWatch::add(Weight weight, std::string kind, std::string title, std::string detail) {
  Event& event = events_.emplace_back();
  event.weight = weight;
  event.kind = std::move(kind);
  event.title = std::move(title);
  event.detail = std::move(detail);
  return event;
}

void EventWatch::look_at_leaders(const Look& look) {
  std::vector<GroupId> won;
  std::vector<NodeId> before;
  for (const http::GroupStatus& group : look.status.groups) {
    if (group.leader.none()) {
      continue;
    }
    NodeId& leader = leaders_[group.id];
    if (group.leader == look.status.node && leader != group.leader) {
      won.push_back(group.id);
      if (!leader.none() && std::find(before.begin(), before.end(), leader) == before.end()) {
        before.push_back(leader);
      }
    }
    leader = group.leader;
  }
  if (won.empty()) {
    return;
  }
  std::string detail;
  for (const NodeId node : before) {
    detail += (detail.empty() ? "" : ". ") + title_of(node) +
              (!is_alive(look.status, node) ? " does not respond"
               : won.size() == 1            ? " led it before"
                                            : " led before");
  }
  add(Weight::kNote, "leader", title_of(look.status.node) + " leads " + text_of(won),
      std::move(detail));
}

// Recorded by the first of the group's voters that are alive.
void EventWatch::look_at_leaderless(const Look& look) {
  std::vector<GroupId> lost;
  std::string detail;
  for (const http::GroupStatus& group : look.status.groups) {
    if (!group.leader.none() || group.voters.empty()) {
      leaderless_.erase(group.id);
      continue;
    }
    Instant& since = leaderless_.try_emplace(group.id, look.now).first->second;
    if (since == Instant::never() || look.now - since <= kLeaderlessGrace) {
      continue;
    }
    since = Instant::never();
    const auto alive = [&look](NodeId node) { return is_alive(look.status, node); };
    const auto first = std::find_if(group.voters.begin(), group.voters.end(), alive);
    if (first != group.voters.end() && *first == look.status.node) {
      lost.push_back(group.id);
      const auto dead = group.voters.size() - static_cast<size_t>(std::count_if(
                                                  group.voters.begin(), group.voters.end(), alive));
      const std::string all = count_of(group.voters.size(), "replica", "replicas");
      detail = dead == 0 ? "All " + all + " respond, but some may have lost their data"
                         : std::to_string(dead) + " of " + all + " do not respond";
    }
  }
  if (!lost.empty()) {
    const std::string verb = lost.size() == 1 ? " has no leader" : " have no leader";
    std::string title = text_of(lost) + verb;
    title[0] = title[0] == 'g' ? 'G' : title[0];
    add(Weight::kFailure, "leaderless", std::move(title), std::move(detail));
  }
}

void EventWatch::look_at_nodes(const Look& look) {
  const bool records = records_nodes(look.status);
  const bool is_first = nodes_.empty();
  std::map<NodeId, Node> gone = std::exchange(nodes_, {});
  for (const http::NodeStatus& now : look.status.nodes) {
    if (now.state == "removed") {
      continue;  // the cluster remembers it, so that it can be refused
    }
    const auto known = gone.find(now.id);
    Node& node = nodes_[now.id];
    if (known != gone.end()) {
      node = std::move(known->second);
      gone.erase(known);
    } else {
      node.state = now.state;
      node.alive = now.alive;
      if (records && !is_first) {
        add(Weight::kNote, "joined", title_of(now.id) + " joined", now.raft_address);
      }
    }
    if (records && node.state != now.state && now.state == "draining") {
      add(Weight::kNote, "leaving",
          title_of(now.id) + (now.evicted ? " is being replaced" : " is leaving"),
          "Its groups are moved to other nodes");
    }
    node.state = now.state;
    look_at_life(now, node, look);
    look_at_lag(now, node, look);
  }
  for (const auto& [id, node] : gone) {
    if (records) {
      add(Weight::kNote, "removed", title_of(id) + " was removed");
    }
  }
}

void EventWatch::look_at_life(const http::NodeStatus& now, Node& node, const Look& look) {
  if (now.alive == node.alive) {
    node.changed_at = Instant::never();
    return;
  }
  if (node.changed_at == Instant::never()) {
    node.changed_at = look.now;
  }
  if (look.now - begun_ >= kOthersRecord && records_nodes(look.status)) {
    const std::string name = title_of(now.id);
    if (now.alive) {
      add(Weight::kNote, "up", name + " responds again");
    } else {
      const auto led = static_cast<uint64_t>(
          std::count_if(leaders_.begin(), leaders_.end(),
                        [&now](const auto& group) { return group.second == now.id; }));
      add(Weight::kWarning, "down", name + " does not respond",
          led == 0 ? "" : "It led " + count_of(led, "group", "groups"));
    }
  } else if (look.now - begun_ >= kOthersRecord && look.now - node.changed_at < kOthersRecord) {
    return;  // it may be for this node to record yet
  }
  node.alive = now.alive;
  node.changed_at = Instant::never();
}

void EventWatch::look_at_lag(const http::NodeStatus& now, Node& node, const Look& look) {
  const auto lag = look.lags.find(now.id);
  const bool is_behind = lag != look.lags.end() && lag->second >= kBehind && now.alive;
  if (is_behind && node.behind_since == Instant::never()) {
    node.behind_since = look.now - lag->second;
  }
  if (is_behind != node.is_behind && records_nodes(look.status)) {
    const std::string name = title_of(now.id);
    if (is_behind) {
      add(Weight::kWarning, "behind", name + " is falling behind",
          "It lacks entries that are " + seconds_of(lag->second) + " old");
    } else if (now.alive) {
      add(Weight::kNote, "caught_up", name + " has caught up",
          "It was behind for " + seconds_of(look.now - node.behind_since));
    }
  }
  node.is_behind = is_behind;
  if (!is_behind) {
    node.behind_since = Instant::never();
  }
}

void EventWatch::look_at_incidents(Look& look) {
  std::map<Place, Led> before = std::exchange(led_, {});
  for (const auto& [place, total] : look.incidents) {
    const auto known = before.find(place);
    const bool is_first = known == before.end();  // another leader has recorded what there is
    Led& led = led_[place];
    if (!is_first) {
      led = std::move(known->second);
    }
    if (total == led.total || look.now < led.quiet_until) {
      continue;
    }
    led.total = total;
    std::map<std::string, uint64_t> counts = std::exchange(led.counts, {});
    for (const verb::Incident& incident : look.list_incidents(place)) {
      led.counts[incident.name] = incident.count;
      if (!is_first && incident.count > counts[incident.name]) {
        report(place.second, incident, incident.count - counts[incident.name]);
        led.quiet_until = look.now + info_of(place.second).incident_text.pause;
      }
    }
  }
}

void EventWatch::report(state::ServiceId service, const verb::Incident& incident,
                        uint64_t grown) {
  const verb::IncidentText& text = info_of(service).incident_text;
  const std::string& name = incident.name;
  std::string title(grown == 1 ? text.one : text.many);
  replace(title, "{count}", std::to_string(grown));
  replace(title, "{name}", is_plain_text(name) ? name : percent_encode(name));
  Event& event = add(text.is_failure ? Weight::kFailure : Weight::kWarning, std::string(text.kind),
                     std::move(title), incident.detail);
  event.service = service;
  event.name = name;
}

}  // namespace quorate::server
