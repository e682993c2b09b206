// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/subscription_monitor.h"

#include <algorithm>
#include <optional>
#include <vector>

#include "kv/machine/state.h"

namespace quorate::server {
namespace {

constexpr int kListenerNodeShift = 48;
constexpr int kListenerIncarnationShift = 32;
// Nodes that support only lower levels choose all bits of their listener ids at random.
constexpr uint8_t kListenerIdLevel = 6;

// A poll visits every group, so the pause between polls grows with the number of groups.
constexpr Duration kSubscriptionPollPauseMin = Duration::millis(200);
constexpr Duration kSubscriptionPollPausePerGroup = Duration::micros(250);
// A poll that is this late means that this process was suspended, and could not hear its peers.
constexpr Duration kSuspensionThreshold = Duration::seconds(1);
// A new leader may have been cut off from a node that the old one could hear. It gives their link
// this long to come up.
constexpr Duration kNewLeaderGrace = Duration::seconds(2);

}  // namespace

uint64_t encode_listener_id(NodeId node, uint64_t incarnation, uint64_t random) {
  const uint64_t node_field = node.value() <= UINT16_MAX ? node.value() : 0;
  return node_field << kListenerNodeShift |
         (incarnation & UINT16_MAX) << kListenerIncarnationShift | (random & UINT32_MAX);
}

void SubscriptionMonitor::poll(Instant now) {
  if (now < next_poll_at_ || node_.active_level() < kListenerIdLevel) {
    return;
  }
  if (now - next_poll_at_ >= kSuspensionThreshold) {
    silent_since_.clear();
  }
  const std::vector<GroupId> groups = node_.group_ids();
  next_poll_at_ =
      now + std::clamp(kSubscriptionPollPausePerGroup * static_cast<int64_t>(groups.size()),
                       kSubscriptionPollPauseMin, Duration::seconds(1));
  update_peers(now);
  std::erase_if(leading_since_, [this](const auto& entry) {
    const node::Group* const group = node_.group(entry.first);
    return group == nullptr || !group->is_leader();
  });
  for (const GroupId id : groups) {
    if (!id.none() && node_.group(id)->is_leader()) {
      const Duration leader_uptime = now - leading_since_.try_emplace(id, now).first->second;
      check_group(id, leader_uptime, now);
      check_group(state::volatile_group_of(id), leader_uptime, now);
    }
  }
}

void SubscriptionMonitor::update_peers(Instant now) {
  const node::Peers& peers = node_.peers();
  std::erase_if(silent_since_, [&peers](const auto& entry) { return peers.is_alive(entry.first); });
  for (const NodeId peer : peers.all()) {
    if (!peers.is_alive(peer)) {
      silent_since_.try_emplace(peer, now);
    }
  }
}

void SubscriptionMonitor::check_group(GroupId group, Duration leader_uptime, Instant now) {
  const auto* const kv_state =
      state::machine_cast<kv::State>(node_.peek(group, state::ServiceId::kKv).machine);
  if (kv_state == nullptr) {
    return;
  }
  for (const uint64_t listener : kv_state->listeners()) {
    const std::pair key(group, listener);
    if (is_gone(listener, leader_uptime, now) && drops_in_flight_.insert(key).second) {
      // The next poll repeats a command that has failed, or has not removed all subscriptions.
      kv_.send_internal_command(
          group, kv::DropSubscriptions{listener}, {},
          lifetime_.guard([this, key](const auto&, const auto&) { drops_in_flight_.erase(key); }));
    }
  }
}

bool SubscriptionMonitor::is_gone(uint64_t listener, Duration leader_uptime, Instant now) const {
  const NodeId owner(static_cast<uint32_t>(listener >> kListenerNodeShift));
  if (const std::optional<uint64_t> incarnation = node_.peers().incarnation_of(owner);
      incarnation.has_value() && listener != encode_listener_id(owner, *incarnation, listener)) {
    return true;
  }
  if (net_.refuses_connections(owner)) {
    return true;
  }
  // A peer counts as silent only after an election timeout without heartbeats.
  const auto silent = silent_since_.find(owner);
  return silent != silent_since_.end() && leader_uptime >= kNewLeaderGrace &&
         now - silent->second + node_.options().raft.election_timeout_max >=
             kv::kListenerHeartbeatTimeout;
}

}  // namespace quorate::server
