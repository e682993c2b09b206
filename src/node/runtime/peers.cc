// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/peers.h"

#include "base/codec.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// Peers that this node rarely talks to get a heartbeat only every kStrangersPause. Each call of
// note_partner() switches a peer to frequent heartbeats for the duration kPartnerLasts.
constexpr Duration kStrangersPause = Duration::seconds(1);
constexpr Duration kPartnerLasts = Duration::seconds(3);

}  // namespace

bool Peers::add(NodeId peer) {
  if (contains(peer)) {
    return false;
  }
  peers_.push_back(peer);
  return true;
}

bool Peers::remove(NodeId peer) {
  if (has(former_, peer)) {
    return false;
  }
  former_.push_back(peer);
  std::erase(peers_, peer);
  liveness_.forget(peer);
  distances_.forget(peer);
  partners_.erase(peer);
  reports_.erase(peer);
  context_.clock.forget(peer);
  return true;
}

void Peers::set_link(NodeId peer, bool up) {
  std::erase(linked_, peer);
  if (up) {
    linked_.push_back(peer);
  }
}

void Peers::send_heartbeats(std::string_view stage, bool has_seen_election) {
  is_any_rate_limited_ =
      own_report_.write_rate_max != 0 || std::ranges::any_of(reports_, [](const auto& each) {
        return each.second.write_rate_max != 0;
      });
  own_report_.live_peers = static_cast<uint64_t>(
      std::ranges::count_if(peers_, [this](NodeId peer) { return is_alive(peer); }));
  const bool greets_all = context_.now >= greet_all_at_;
  if (greets_all) {
    greet_all_at_ = context_.now + kStrangersPause;
  }
  for (const NodeId peer : peers_) {
    // Peers that this node works with (partners) get frequent heartbeats. A former partner still
    // expects the next one soon, so it gets one more, which announces the longer interval.
    if (greets_all || is_partner(peer, has_seen_election) || partners_.erase(peer) != 0) {
      rpc::Outbox& outbox = outboxes_.fastest_to(peer);
      add_heartbeat(outbox, peer, has_seen_election);
      outbox.add(peer, GroupId(), rpc::ItemKind::kBootstrap,
                 [stage](std::string& out) { out.append(stage); });
    }
  }
}

void Peers::add_heartbeat(rpc::Outbox& outbox, NodeId peer, bool has_seen_election) {
  outbox.add(peer, GroupId(), rpc::ItemKind::kHeartbeat, [this](std::string& out) {
    liveness_.write_heartbeat(out);
    context_.clock.write_reading(out);
    Writer writer(out);
    writer.u32(
        static_cast<uint32_t>(std::min<int64_t>(own_report_.flush_time.micros(), INT32_MAX)));
    writer.boolean(own_report_.is_behind);
    writer.boolean(own_report_.is_short_of_disk);
    writer.varint(own_report_.write_rate_max);
    writer.varint(own_report_.memory.short_services);
    writer.boolean(own_report_.memory.has_reserve);
    writer.u8(static_cast<uint8_t>(own_report_.timestamps));
    writer.varint(own_report_.live_peers);
  });
  const bool is_frequent = is_partner(peer, has_seen_election);
  if (is_frequent) {
    // Each heartbeat announces when the next is due, and this one announces the short interval. An
    // entry in partners_ makes send_heartbeats() keep that promise, even if the peer no longer
    // needs frequent heartbeats by then.
    partners_.try_emplace(peer);
  }
  const raft::Options& options = context_.options.raft;
  const rpc::RoundTripTimes::PeerSettings peer_settings{
      is_frequent ? options.heartbeat_interval : kStrangersPause, options.election_timeout_min};
  outbox.add(peer, GroupId(), rpc::ItemKind::kTiming, [&](std::string& out) {
    distances_.write(peer, peer_settings, context_.clock.now(), out);
  });
}

bool Peers::on_heartbeat(NodeId from, std::string_view bytes, bool has_seen_election) {
  // A peer that was removed from the cluster while it was down may not know that, so notify it.
  // Send a heartbeat too: the peer transfers its leaderships only to nodes that it considers alive.
  if (has(former_, from)) {
    outboxes_.ordered().add(from, GroupId(), rpc::ItemKind::kRemoved, [](std::string&) {});
    greet(from, has_seen_election);
  } else if (bytes.size() > rpc::LivenessTracker::kHeartbeatBytes && contains(from)) {
    context_.clock.on_reading(from, bytes.substr(rpc::LivenessTracker::kHeartbeatBytes),
                              context_.now);
    on_report(from, bytes);
  }
  const rpc::LivenessChange heard = liveness_.on_heartbeat(from, bytes, context_.now);
  if (heard == rpc::LivenessChange::kMalformed) {
    ++context_.counters.messages_bad;
  }
  return heard == rpc::LivenessChange::kReturned || heard == rpc::LivenessChange::kRestarted;
}

void Peers::on_report(NodeId from, std::string_view heartbeat) {
  Reader reader(heartbeat);
  (void)reader.raw(rpc::LivenessTracker::kHeartbeatBytes + ClusterClock::kReadingBytes);
  HeartbeatReport report;
  report.flush_time = Duration::micros(reader.u32());
  report.is_behind = reader.boolean();
  report.is_short_of_disk = reader.boolean();
  if (reader.left() > 0) {
    report.write_rate_max = reader.varint();
    report.memory = {reader.varint(), reader.boolean()};
  }
  if (reader.left() > 0) {
    report.timestamps = static_cast<HeartbeatReport::TimestampSkew>(reader.u8());
  }
  if (reader.left() > 0) {
    report.live_peers = reader.varint();
  }
  if (reader.ok()) {
    reports_[from] = report;
  }
}

HeartbeatReport Peers::report_of(NodeId node) const {
  if (node == context_.options.id) {
    return own_report_;
  }
  const auto found = reports_.find(node);
  if (found == reports_.end()) {
    return HeartbeatReport();
  }
  return found->second;
}

bool Peers::has_live_peer_with(HeartbeatReport::TimestampSkew timestamps) const {
  return std::ranges::any_of(reports_, [&](const auto& each) {
    return each.second.timestamps == timestamps && is_alive(each.first);
  });
}

uint64_t Peers::lowest_write_rate(const raft::Config& members) const {
  uint64_t lowest = 0;
  for (const NodeId voter : members.voters) {
    const uint64_t rate = report_of(voter).write_rate_max;
    if (rate != 0 && (lowest == 0 || rate < lowest) && is_alive(voter)) {
      lowest = rate;
    }
  }
  return lowest;
}

bool Peers::on_timing(NodeId from, std::string_view bytes) {
  const rpc::RoundTripTimes::UpdateResult change = distances_.on_item(from, bytes, context_.now);
  if (change == rpc::RoundTripTimes::UpdateResult::kMalformed) {
    ++context_.counters.messages_bad;
  }
  if (change != rpc::RoundTripTimes::UpdateResult::kChanged) {
    return false;
  }
  // Set the peer's failure timeout so that it tolerates one lost heartbeat, followed by a slow one.
  liveness_.allow(from, distances_.peer_settings(from)->pause * 2 + distances_.followed(from) * 3);
  return true;
}

bool Peers::take_partner_search() {
  if (peers_.size() <= kFew || context_.now < search_at_) {
    return false;
  }
  search_at_ = context_.now + kStrangersPause;
  return true;
}

// Enables frequent heartbeats to the group members that this replica exchanges messages with.
// Learners talk only to the leader. This saves many heartbeats in the metadata group, where every
// node of the cluster is a member, but most are learners.
void Peers::note_partners(const raft::Config& members, NodeId leader, bool leads) {
  note_partner(leader);
  for (const NodeId member : raft::members(members)) {
    if (leads ||
        (raft::is_voter(members, member) && raft::is_voter(members, context_.options.id))) {
      note_partner(member);
    }
  }
}

void Peers::note_partner(NodeId peer) {
  if (peers_.size() > kFew) {
    partners_[peer] = context_.now + kPartnerLasts;
  }
}

bool Peers::is_partner(NodeId peer, bool has_seen_election) const {
  const auto partner = partners_.find(peer);
  return peers_.size() <= kFew || !has_seen_election ||
         (partner != partners_.end() && context_.now < partner->second);
}

// Returns the longest round trip to the group's members, and the shortest "loyalty" of its voters.
// Loyalty is how long a voter refuses to vote after hearing from the leader. The leader's lease
// must not be longer than any voter's loyalty.
//
// Nodes may have different settings, as in a rolling restart. That is safe: each peer reports its
// loyalty before its first Raft response, and thus before a lease can rely on that peer.
raft::PeerTiming Peers::timing_of(const raft::Config& members, bool leads) const {
  raft::PeerTiming timing;
  for (const NodeId member : raft::members(members)) {
    const bool votes = raft::is_voter(members, member);
    if (votes || leads) {
      timing.round_trip = std::max(timing.round_trip, distances_.followed(member));
    }
    if (const auto peer_settings = distances_.peer_settings(member);
        votes && peer_settings.has_value()) {
      timing.leader_stickiness =
          std::min(timing.leader_stickiness, peer_settings->leader_stickiness);
    }
  }
  return timing;
}

}  // namespace quorate::node
