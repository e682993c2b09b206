// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/peers.h"

#include "base/codec.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// Peers that this node rarely talks to get a heartbeat only every kIdleHeartbeatInterval. Each call
// of mark_active() switches a peer to frequent heartbeats for the duration kActivePeerTimeout.
constexpr Duration kIdleHeartbeatInterval = Duration::seconds(1);
constexpr Duration kActivePeerTimeout = Duration::seconds(3);

uint32_t micros_of(Duration time) {
  return static_cast<uint32_t>(std::min<int64_t>(time.micros(), INT32_MAX));
}

std::string encode_loads(const meta::GroupLoads& loads) {
  std::string bytes;
  Writer writer(bytes);
  writer.varint(loads.size());
  for (const auto& [group, load] : loads) {
    writer.id(group);
    writer.varint(load.writes);
    writer.varint(load.reads);
  }
  return bytes;
}

meta::GroupLoads read_loads(Reader& reader) {
  meta::GroupLoads loads;
  for (uint64_t left = reader.count(3); left > 0; --left) {
    const auto group = reader.id<GroupId>();
    loads[group] = {reader.varint(), reader.varint()};
  }
  return loads;
}

}  // namespace

bool Peers::add(NodeId peer) {
  if (contains(peer)) {
    return false;
  }
  peers_.push_back(peer);
  return true;
}

bool Peers::remove(NodeId peer) {
  if (contains_node(removed_peers_, peer)) {
    return false;
  }
  removed_peers_.push_back(peer);
  std::erase(peers_, peer);
  liveness_.remove_peer(peer);
  round_trip_times_.remove_peer(peer);
  active_peers_.erase(peer);
  reports_.erase(peer);
  loads_.erase(peer);
  incarnations_.erase(peer);
  context_.clock.remove_peer(peer);
  return true;
}

void Peers::set_link(NodeId peer, bool up) {
  incarnations_.erase(peer);
  std::erase(connected_, peer);
  if (up) {
    connected_.push_back(peer);
  }
}

void Peers::send_heartbeats(std::string_view bootstrap_stage, bool has_seen_election) {
  is_any_rate_limited_ =
      own_report_.write_rate_max != 0 || std::ranges::any_of(reports_, [](const auto& each) {
        return each.second.write_rate_max != 0;
      });
  own_report_.live_peers = static_cast<uint64_t>(
      std::ranges::count_if(peers_, [this](NodeId peer) { return is_alive(peer); }));
  const bool sends_to_all = context_.now >= heartbeat_all_at_;
  std::string loads;
  if (sends_to_all) {
    loads = encode_loads(loads_[context_.options.id]);
    heartbeat_all_at_ = context_.now + kIdleHeartbeatInterval;
  }
  for (const NodeId peer : peers_) {
    // Peers that this node works with (partners) get frequent heartbeats. A former partner still
    // expects the next one soon, so it gets one more, which announces the longer interval.
    if (sends_to_all || is_active_peer(peer, has_seen_election) || active_peers_.erase(peer) != 0) {
      rpc::Outbox& outbox = outboxes_.outbox_for_control(peer);
      add_heartbeat(outbox, peer, has_seen_election, loads);
      outbox.add(peer, GroupId(), rpc::ItemKind::kBootstrap,
                 [bootstrap_stage](std::string& out) { out.append(bootstrap_stage); });
    }
  }
}

void Peers::add_heartbeat(rpc::Outbox& outbox, NodeId peer, bool has_seen_election,
                          std::string_view loads) {
  outbox.add(peer, GroupId(), rpc::ItemKind::kHeartbeat, [this, loads](std::string& out) {
    liveness_.write_heartbeat(out);
    context_.clock.write_reading(out);
    Writer writer(out);
    writer.u32(micros_of(own_report_.flush_time));
    writer.boolean(own_report_.is_behind);
    writer.boolean(own_report_.is_short_of_disk);
    writer.varint(own_report_.write_rate_max);
    writer.varint(own_report_.memory.low_memory_services);
    writer.boolean(own_report_.memory.has_reserve);
    writer.u8(static_cast<uint8_t>(own_report_.timestamp_skew));
    writer.varint(own_report_.live_peers);
    writer.u32(micros_of(own_report_.sync_time));
    writer.boolean(own_report_.has_location);
    writer.boolean(own_report_.memory.refuses_producers);
    writer.raw(loads);
  });
  const bool is_frequent = is_active_peer(peer, has_seen_election);
  if (is_frequent) {
    // Each heartbeat announces when the next is due, and this one announces the short interval. An
    // entry in active_peers_ makes send_heartbeats() keep that promise, even if the peer no longer
    // needs frequent heartbeats by then.
    active_peers_.try_emplace(peer);
  }
  const raft::Options& options = context_.options.raft;
  const rpc::RoundTripTimes::PeerSettings peer_settings{
      is_frequent ? options.heartbeat_interval : kIdleHeartbeatInterval,
      options.election_timeout_min};
  outbox.add(peer, GroupId(), rpc::ItemKind::kTiming, [&](std::string& out) {
    round_trip_times_.write(peer, peer_settings, context_.clock.now(), out);
  });
}

bool Peers::on_heartbeat(NodeId from, std::string_view bytes, bool has_seen_election) {
  // A peer that was removed from the cluster while it was down may not know that, so notify it.
  // Send a heartbeat too: the peer transfers its leaderships only to nodes that it considers alive.
  if (contains_node(removed_peers_, from)) {
    outboxes_.ordered().add(from, GroupId(), rpc::ItemKind::kRemoved, [](std::string&) {});
    send_ordered_heartbeat(from, has_seen_election);
  } else if (bytes.size() > rpc::LivenessTracker::kHeartbeatBytes && contains(from)) {
    context_.clock.on_reading(from, bytes.substr(rpc::LivenessTracker::kHeartbeatBytes),
                              context_.now);
    on_report(from, bytes);
  }
  const rpc::LivenessChange liveness_change = liveness_.on_heartbeat(from, bytes, context_.now);
  if (liveness_change == rpc::LivenessChange::kMalformed) {
    ++context_.counters.messages_bad;
  }
  return liveness_change == rpc::LivenessChange::kBecameAlive ||
         liveness_change == rpc::LivenessChange::kRestarted;
}

void Peers::on_report(NodeId from, std::string_view heartbeat) {
  Reader reader(heartbeat);
  (void)reader.raw(rpc::LivenessTracker::kHeartbeatBytes + ClusterClock::kReadingBytes);
  HeartbeatReport report;
  report.flush_time = Duration::micros(reader.u32());
  report.is_behind = reader.boolean();
  report.is_short_of_disk = reader.boolean();
  report.write_rate_max = reader.varint();
  report.memory = {reader.varint(), reader.boolean()};
  report.timestamp_skew = static_cast<HeartbeatReport::TimestampSkew>(reader.u8());
  report.live_peers = reader.varint();
  report.sync_time = Duration::micros(reader.u32());
  report.has_location = reader.boolean();
  report.memory.refuses_producers = reader.boolean();
  if (reader.ok()) {
    reports_[from] = report;
    incarnations_[from] = Reader(heartbeat).u64();
  }
  if (meta::GroupLoads loads = read_loads(reader); reader.ok()) {
    loads_[from] = std::move(loads);
  }
}

std::optional<meta::GroupLoad> Peers::load_of(GroupId group, NodeId leader) const {
  const auto loads = loads_.find(leader);
  if (loads == loads_.end()) {
    return std::nullopt;
  }
  const auto load = loads->second.find(group);
  return load == loads->second.end() ? meta::GroupLoad() : load->second;
}

meta::GroupLoads Peers::all_loads() const {
  meta::GroupLoads all;
  for (const auto& [leader, loads] : loads_) {
    if (!is_alive(leader)) {
      continue;
    }
    for (const auto& [group, load] : loads) {
      all[group] += load;
    }
  }
  return all;
}

std::optional<uint64_t> Peers::incarnation_of(NodeId node) const {
  if (node == context_.options.id) {
    return incarnation_;
  }
  const auto found = incarnations_.find(node);
  if (found == incarnations_.end()) {
    return std::nullopt;
  }
  return found->second;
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

bool Peers::has_live_peer_with_skew(HeartbeatReport::TimestampSkew skew) const {
  return std::ranges::any_of(reports_, [&](const auto& each) {
    return each.second.timestamp_skew == skew && is_alive(each.first);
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
  const rpc::RoundTripTimes::UpdateResult change =
      round_trip_times_.on_item(from, bytes, context_.now);
  if (change == rpc::RoundTripTimes::UpdateResult::kMalformed) {
    ++context_.counters.messages_bad;
  }
  if (change != rpc::RoundTripTimes::UpdateResult::kChanged) {
    return false;
  }
  // Set the peer's failure timeout so that it tolerates one lost heartbeat, followed by a slow one.
  liveness_.extend_timeout(from, round_trip_times_.peer_settings(from)->heartbeat_interval * 2 +
                                     round_trip_times_.effective_rtt(from) * 3);
  return true;
}

bool Peers::take_active_peers_refresh_due() {
  if (peers_.size() <= kSmallClusterPeersMax || context_.now < active_peers_refresh_at_) {
    return false;
  }
  active_peers_refresh_at_ = context_.now + kIdleHeartbeatInterval;
  return true;
}

// Enables frequent heartbeats to the group members that this replica exchanges messages with.
// Learners talk only to the leader. This saves many heartbeats in the metadata group, where every
// node of the cluster is a member, but most are learners.
void Peers::mark_members_active(const raft::Config& members, NodeId leader, bool is_leader) {
  mark_active(leader);
  for (const NodeId member : raft::members(members)) {
    if (is_leader ||
        (raft::is_voter(members, member) && raft::is_voter(members, context_.options.id))) {
      mark_active(member);
    }
  }
}

void Peers::mark_active(NodeId peer) {
  if (peers_.size() > kSmallClusterPeersMax) {
    active_peers_[peer] = context_.now + kActivePeerTimeout;
  }
}

bool Peers::is_active_peer(NodeId peer, bool has_seen_election) const {
  const auto active_peer = active_peers_.find(peer);
  return peers_.size() <= kSmallClusterPeersMax || !has_seen_election ||
         (active_peer != active_peers_.end() && context_.now < active_peer->second);
}

// Returns the longest round trip to the group's members, and the shortest "loyalty" of its voters.
// Loyalty is how long a voter refuses to vote after hearing from the leader. The leader's lease
// must not be longer than any voter's loyalty.
//
// Nodes may have different settings, as in a rolling restart. That is safe: each peer reports its
// loyalty before its first Raft response, and thus before a lease can rely on that peer.
raft::PeerTiming Peers::timing_of(const raft::Config& members, bool is_leader) const {
  raft::PeerTiming timing;
  for (const NodeId member : raft::members(members)) {
    const bool is_voter = raft::is_voter(members, member);
    if (is_voter || is_leader) {
      timing.round_trip = std::max(timing.round_trip, round_trip_times_.effective_rtt(member));
    }
    if (const auto peer_settings = round_trip_times_.peer_settings(member);
        is_voter && peer_settings.has_value()) {
      timing.leader_stickiness =
          std::min(timing.leader_stickiness, peer_settings->leader_stickiness);
    }
  }
  return timing;
}

}  // namespace quorate::node
