// SPDX-License-Identifier: Apache-2.0
#include "rpc/heartbeat.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::rpc {

void LivenessTracker::write_heartbeat(std::string& out) const {
  Writer writer(out);
  writer.u64(incarnation_);
  writer.u8(format_level_);
}

LivenessChange LivenessTracker::on_heartbeat(NodeId from, std::string_view bytes, Instant now) {
  Reader in(bytes);
  const uint64_t incarnation = in.u64();
  const uint8_t format_level = in.u8();
  // Trailing bytes are ignored, so that a later version can add fields.
  if (!in.ok()) {
    return LivenessChange::kMalformed;
  }
  const auto found = peers_.find(from);
  if (found == peers_.end()) {
    if (peers_.size() >= limits::kPeersMax) {
      return LivenessChange::kMalformed;
    }
    peers_.emplace(from, Peer{now, incarnation, format_level, false, timeout_});
    return LivenessChange::kBecameAlive;
  }
  Peer& peer = found->second;
  const bool had_timed_out = peer.timed_out || now - peer.last_received_at > peer.timeout;
  const bool restarted = peer.incarnation != incarnation;
  peer = Peer{now, incarnation, format_level, false, peer.timeout};
  if (restarted) {
    return LivenessChange::kRestarted;
  }
  return had_timed_out ? LivenessChange::kBecameAlive : LivenessChange::kStillAlive;
}

void LivenessTracker::extend_timeout(NodeId peer, Duration timeout) {
  if (const auto found = peers_.find(peer); found != peers_.end()) {
    found->second.timeout = std::max(timeout_, timeout);
  }
}

bool LivenessTracker::is_alive(NodeId peer, Instant now) const {
  const auto found = peers_.find(peer);
  return found != peers_.end() && !found->second.timed_out &&
         now - found->second.last_received_at <= found->second.timeout;
}

uint8_t LivenessTracker::level_of(NodeId peer) const {
  const auto found = peers_.find(peer);
  if (found == peers_.end()) {
    return 0;
  }
  return found->second.format_level;
}

std::vector<NodeId> LivenessTracker::take_timed_out(Instant now) {
  std::vector<NodeId> timed_out;
  for (auto& [id, peer] : peers_) {
    if (!peer.timed_out && now - peer.last_received_at > peer.timeout) {
      peer.timed_out = true;
      timed_out.push_back(id);
    }
  }
  return timed_out;
}

namespace {

// A node lengthens its timeouts for distant peers, based on an estimate of the round-trip time. The
// estimate is the smallest sample in the current and the previous period of length kRttWindow. An
// estimate below kRttNoiseFloor counts as zero.
constexpr Duration kRttWindow = Duration::seconds(3);
constexpr Duration kRttNoiseFloor = Duration::millis(5);
constexpr auto kDurationNanosMax = static_cast<uint64_t>(Duration::seconds(86'400).nanos());

void write_duration(Duration duration, Writer& writer) {
  writer.varint(std::min(static_cast<uint64_t>(duration.nanos()), kDurationNanosMax));
}

Duration read_duration(Reader& reader) {
  return Duration::nanos(static_cast<int64_t>(std::min(reader.varint(), kDurationNanosMax)));
}

}  // namespace

void RoundTripTimes::write(NodeId peer, const PeerSettings& own_settings, Instant now,
                           std::string& out) const {
  const auto found = peers_.find(peer);
  Writer writer(out);
  writer.u64(static_cast<uint64_t>(now.nanos()));
  writer.u64(found == peers_.end() ? 0 : found->second.peer_timestamp);
  write_duration(found == peers_.end() ? Duration() : now - found->second.last_received_at, writer);
  write_duration(own_settings.heartbeat_interval, writer);
  write_duration(own_settings.leader_stickiness, writer);
}

RoundTripTimes::UpdateResult RoundTripTimes::on_item(NodeId from, std::string_view bytes,
                                                     Instant now) {
  Reader reader(bytes);
  const uint64_t peer_timestamp = reader.u64();
  const uint64_t echoed_timestamp = reader.u64();
  const Duration hold_time = read_duration(reader);
  const PeerSettings peer_settings{read_duration(reader), read_duration(reader)};
  if (!reader.ok() || (peers_.size() >= limits::kPeersMax && !peers_.contains(from))) {
    return UpdateResult::kMalformed;
  }
  Peer& peer = peers_[from];
  bool has_changed = peer.peer_settings.heartbeat_interval != peer_settings.heartbeat_interval ||
                     peer.peer_settings.leader_stickiness != peer_settings.leader_stickiness;
  peer.peer_timestamp = peer_timestamp;
  peer.last_received_at = now;
  peer.peer_settings = peer_settings;
  // The peer echoes our timestamp and says how long it has held it, which gives a round-trip
  // sample. Ignore implausible samples. After this machine has rebooted, the echoed timestamp may
  // come from its earlier monotonic clock. And if the peer waited a long time before echoing it,
  // the drift between the two clocks outweighs the network delay.
  const uint64_t elapsed_nanos = static_cast<uint64_t>(now.nanos()) - echoed_timestamp;
  if (echoed_timestamp != 0 && elapsed_nanos < kDurationNanosMax && hold_time < kRttWindow &&
      add_sample(peer, Duration::nanos(static_cast<int64_t>(elapsed_nanos)) - hold_time, now)) {
    has_changed = true;
    max_rtt_ = Duration();
    for (const auto& [id, other_peer] : peers_) {
      max_rtt_ = std::max(max_rtt_, other_peer.effective_rtt);
    }
  }
  return has_changed ? UpdateResult::kChanged : UpdateResult::kNone;
}

bool RoundTripTimes::add_sample(Peer& peer, Duration sample, Instant now) {
  if (now - peer.period_start >= kRttWindow) {
    peer.period_start = now;
    peer.previous_min_rtt = std::exchange(peer.min_rtt, kNoSample);
  }
  peer.min_rtt = std::min(peer.min_rtt, std::max(sample, Duration()));
  const Duration min_rtt = std::min({peer.min_rtt, peer.previous_min_rtt, kRoundTripTimeMax});
  const Duration target_rtt = min_rtt < kRttNoiseFloor ? Duration() : min_rtt;
  // Hysteresis: ignore changes of up to an eighth.
  if (std::max(target_rtt, peer.effective_rtt) - std::min(target_rtt, peer.effective_rtt) <=
      peer.effective_rtt / 8) {
    return false;
  }
  peer.effective_rtt = target_rtt;
  return true;
}

std::optional<Duration> RoundTripTimes::measured_rtt(NodeId peer) const {
  const auto found = peers_.find(peer);
  const Duration min_rtt = found == peers_.end()
                               ? kNoSample
                               : std::min(found->second.min_rtt, found->second.previous_min_rtt);
  if (min_rtt == kNoSample) {
    return std::nullopt;
  }
  return min_rtt;
}

Duration RoundTripTimes::effective_rtt(NodeId peer) const {
  const auto found = peers_.find(peer);
  if (found == peers_.end()) {
    return Duration();
  }
  return found->second.effective_rtt;
}

std::optional<RoundTripTimes::PeerSettings> RoundTripTimes::peer_settings(NodeId peer) const {
  const auto found = peers_.find(peer);
  if (found == peers_.end()) {
    return std::nullopt;
  }
  return found->second.peer_settings;
}

}  // namespace quorate::rpc
