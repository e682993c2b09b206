// SPDX-License-Identifier: Apache-2.0
// Heartbeats between nodes, and what follows from them: who lives, and how far away it is.
//
// In a large cluster most nodes have nothing to do with each other. Only partners get a heartbeat
// in each interval: members of a common group, and nodes that have sent a request lately. Each
// heartbeat says when the next one comes.
#include <algorithm>

#include "node/node.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// With no more peers than this, all are partners.
constexpr size_t kFewPeers = 8;
constexpr Duration kStrangersPause = Duration::seconds(1);
constexpr Duration kPartnerLasts = Duration::seconds(3);

}  // namespace

void Node::send_heartbeats() {
  if (peers_.size() > kFewPeers && now_ >= find_partners_at_) {
    find_partners();
  }
  const bool greets_all = now_ >= greet_all_at_;
  if (greets_all) {
    greet_all_at_ = now_ + kStrangersPause;
  }
  for (const NodeId peer : peers_) {
    // A former partner still expects a heartbeat, which tells it of the longer pause.
    if (greets_all || is_partner(peer) || partners_.erase(peer) != 0) {
      rpc::Outbox& lane = lane_to(peer);
      add_heartbeat(lane, peer);
      lane.add(peer, GroupId(), rpc::ItemKind::kFounding,
               [this](std::string& out) { write_founding(out); });
    }
  }
}

// Learners only deal with the leader. That matters in group 0, which all nodes learn.
void Node::find_partners() {
  find_partners_at_ = now_ + kStrangersPause;
  for (const Slot& slot : slots_) {
    if (slot.group == nullptr) {
      continue;
    }
    const raft::Node& raft = slot.group->raft();
    note_partner(raft.leader());
    for (const NodeId member : raft::members(raft.config())) {
      if (slot.group->leads() ||
          (raft::is_voter(raft.config(), member) && raft::is_voter(raft.config(), id()))) {
        note_partner(member);
      }
    }
  }
}

void Node::note_partner(NodeId peer) {
  if (peers_.size() > kFewPeers) {
    partners_[peer] = now_ + kPartnerLasts;
  }
}

bool Node::is_partner(NodeId peer) const {
  const auto partner = partners_.find(peer);
  return peers_.size() <= kFewPeers || !lived_ ||
         (partner != partners_.end() && now_ < partner->second);
}

void Node::add_heartbeat(rpc::Outbox& lane, NodeId peer) {
  lane.add(peer, GroupId(), rpc::ItemKind::kHeartbeat, [this](std::string& out) {
    liveness_.write_beat(out);
    Shell::clock.write_reading(out);
  });
  const bool is_frequent = is_partner(peer);
  if (is_frequent) {
    partners_.try_emplace(peer);
  }
  const rpc::Distances::Habits habits{
      is_frequent ? options_.raft.heartbeat_interval : kStrangersPause,
      options_.raft.election_timeout_min};
  lane.add(peer, GroupId(), rpc::ItemKind::kTiming,
           [&](std::string& out) { distances_.write(peer, habits, Shell::clock.now(), out); });
}

void Node::on_heartbeat(NodeId from, std::string_view bytes) {
  // A node that is about to join knows no peers. It answers its callers to show that it is alive.
  const Group* const meta = group(GroupId(0));
  const bool knows_nobody = meta != nullptr && meta->raft().config().voters.empty();
  if (knows_nobody && peers_.size() < limits::kNodesMax &&
      std::find(peers_.begin(), peers_.end(), from) == peers_.end()) {
    peers_.push_back(from);
  }
  // The peer may have been away when it was removed, and so was not notified. It gets a heartbeat,
  // too, because it only transfers its leaderships to peers that are alive.
  if (std::find(former_.begin(), former_.end(), from) != former_.end()) {
    outbox_.add(from, GroupId(), rpc::ItemKind::kRemoved, [](std::string&) {});
    add_heartbeat(outbox_, from);
  } else if (bytes.size() > rpc::Liveness::kBeatBytes &&
             std::find(peers_.begin(), peers_.end(), from) != peers_.end()) {
    Shell::clock.on_reading(from, bytes.substr(rpc::Liveness::kBeatBytes), now_);
  }
  switch (liveness_.on_beat(from, bytes, now_)) {
    case rpc::Heard::kSame: break;
    case rpc::Heard::kMalformed: ++Shell::counters.messages_bad; break;
    case rpc::Heard::kReturned:
    case rpc::Heard::kRestarted: on_peer_changed(from); break;
  }
}

void Node::on_timing(NodeId from, std::string_view bytes) {
  const rpc::Distances::Change change = distances_.on_item(from, bytes, now_);
  Shell::counters.messages_bad += change == rpc::Distances::Change::kMalformed ? 1 : 0;
  if (change != rpc::Distances::Change::kChanged) {
    return;
  }
  liveness_.allow(from, distances_.habits(from)->pause * 2 + distances_.followed(from) * 3);
  for (Slot& slot : slots_) {
    if (slot.group != nullptr) {
      retime(*slot.group);
    }
  }
}

// The timing of a peer comes before its first answer, so no lease rests on a voter whose loyalty is
// not known. That makes it safe to lengthen the lease on one node after the other.
void Node::retime(Group& group) {
  const raft::Config& config = group.raft().config();
  raft::Timing timing;
  for (const NodeId member : raft::members(config)) {
    const bool votes = raft::is_voter(config, member);
    if (votes || group.leads()) {
      timing.round_trip = std::max(timing.round_trip, distances_.followed(member));
    }
    if (const auto habits = distances_.habits(member); votes && habits.has_value()) {
      timing.loyalty = std::min(timing.loyalty, habits->loyalty);
    }
  }
  group.set_timing(timing);
}

// The first holder is the leader, as far as this node knows.
NodeId Node::nearer_holder_of(GroupId id) {
  const std::vector<NodeId> holders =
      round_trip() > Duration() ? holders_of(id) : std::vector<NodeId>();
  NodeId nearest;
  Duration limit = holders.empty() ? Duration() : distances_.followed(holders.front()) / 2;
  for (const NodeId holder : holders) {
    if (holder != options_.id && peer_alive(holder) && distances_.followed(holder) < limit) {
      nearest = holder;
      limit = distances_.followed(holder);
    }
  }
  return nearest;
}

// Quiet groups rely on the nodes' heartbeats instead of their leaders'. A peer that was lost, came
// back or restarted may have missed something, or may not lead any more.
void Node::on_peer_changed(NodeId peer) {
  for (Slot& slot : slots_) {
    if (slot.group == nullptr) {
      continue;
    }
    slot.group->repeat_state_mark();
    if (slot.group->raft().quiet() &&
        (slot.group->leads() || slot.group->raft().leader() == peer)) {
      slot.group->wake(now_);
    }
  }
}

}  // namespace quorate::node
