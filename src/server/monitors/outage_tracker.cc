// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/outage_tracker.h"

#include <algorithm>

#include "base/codec.h"
#include "base/when_all.h"
#include "server/console/sample.h"

namespace quorate::server {

namespace {

constexpr Duration kSurveyTimeout = Duration::seconds(2);
// An outage counts for this long after it was last confirmed. This bridges a survey that fails, for
// example while a peer restarts, and gives the local replica time to contact a new leader.
constexpr Duration kOutageTtl = Duration::seconds(4);

}  // namespace

void OutageTracker::poll(const meta::ClusterMap& map) {
  std::vector<NodeId> members;
  for (const meta::Node& member : map.nodes) {
    if (member.state != meta::NodeState::kRemoved) {
      members.push_back(member.id);
    }
  }
  if (!suspects_outage(map) || !reaches_majority_of(members)) {
    return;
  }
  const auto add_response = [](Survey& survey, const Status& status, std::string_view response) {
    Reader reader(response);
    if (!status.ok() || reader.u8() != kLeadersRequestTag) {
      survey.is_complete = false;
      return;
    }
    for (uint64_t remaining = reader.count(1); remaining > 0; --remaining) {
      survey.led_groups.insert(reader.id<GroupId>());
    }
    survey.is_complete = survey.is_complete && reader.done();
  };
  WhenAll<Survey> all({.led_groups = led_groups()});
  for (const NodeId member : members) {
    if (member != node_.id() && node_.peers().is_alive(member)) {
      node_.dispatcher().query_node(member, std::string(1, static_cast<char>(kLeadersRequestTag)),
                                    kSurveyTimeout, all.add(add_response));
    }
  }
  all.then(lifetime_.guard([this](const Survey& survey) { record(survey); }));
}

std::string OutageTracker::handle_peer_request() const {
  const std::set<GroupId> groups = led_groups();
  std::string response;
  Writer writer(response);
  writer.u8(kLeadersRequestTag);
  writer.varint(groups.size());
  for (const GroupId group : groups) {
    writer.id(group);
  }
  return response;
}

bool OutageTracker::is_down(GroupId group, Instant time) const {
  const auto outage = outages_.find(group);
  return outage != outages_.end() && time < outage->second.last_seen + kOutageTtl;
}

std::set<GroupId> OutageTracker::down_for(Duration duration) const {
  std::set<GroupId> groups;
  for (const auto& [group, outage] : outages_) {
    if (is_down(group, clock_.now()) && outage.last_seen - outage.first_seen >= duration) {
      groups.insert(group);
    }
  }
  return groups;
}

// For a group without a local replica, the cluster map may still name a leader that has stepped
// down. The evidence is then a dead majority, or a request that has timed out.
bool OutageTracker::suspects_outage(const meta::ClusterMap& map) const {
  const auto lacks_majority = [this](const meta::Group& group) {
    return !reaches_majority_of(group.reported.members.voters);
  };
  const auto is_recent = [this](const auto& timeout) {
    return clock_.now() - timeout.second <= node::TimedOutRequests::kUnreadyFor;
  };
  return !node_.replicas().leaderless().empty() ||
         std::ranges::any_of(map.groups, lacks_majority) ||
         std::ranges::any_of(node_.timed_out_requests().latest, is_recent);
}

bool OutageTracker::reaches_majority_of(const std::vector<NodeId>& nodes) const {
  const auto is_alive = [this](NodeId node) { return node_.peers().is_alive(node); };
  return 2 * static_cast<size_t>(std::ranges::count_if(nodes, is_alive)) > nodes.size();
}

// The leader of an idle group does not notice that it has lost its majority.
std::set<GroupId> OutageTracker::led_groups() const {
  std::set<GroupId> groups;
  for (const GroupId id : node_.group_ids()) {
    const node::Group& group = *node_.group(id);
    if (group.is_leader() && reaches_majority_of(group.raft().config().voters)) {
      groups.insert(id);
    }
  }
  return groups;
}

void OutageTracker::record(const Survey& survey) {
  const bool has_working_group =
      survey.led_groups.size() > survey.led_groups.count(meta::kMetaGroup);
  if (!survey.is_complete || !has_working_group) {
    return;
  }
  const Instant now = clock_.now();
  for (uint32_t number = 0; number <= node_.groups(); ++number) {
    if (const GroupId group(number); !survey.led_groups.contains(group)) {
      const Instant first_seen = is_down(group, now) ? outages_.at(group).first_seen : now;
      outages_[group] = {first_seen, now};
    }
  }
}

}  // namespace quorate::server
