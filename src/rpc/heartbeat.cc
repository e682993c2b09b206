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
  writer.u8(level_);
}

LivenessChange LivenessTracker::on_heartbeat(NodeId from, std::string_view bytes, Instant now) {
  Reader in(bytes);
  const uint64_t incarnation = in.u64();
  const uint8_t level = in.u8();
  // Trailing bytes are ignored, so that a later version can add fields.
  if (!in.ok()) {
    return LivenessChange::kMalformed;
  }
  const auto found = peers_.find(from);
  if (found == peers_.end()) {
    if (peers_.size() >= limits::kPeersMax) {
      return LivenessChange::kMalformed;
    }
    peers_.emplace(from, Peer{now, incarnation, level, false, timeout_});
    return LivenessChange::kReturned;
  }
  Peer& peer = found->second;
  const bool was_lost = peer.lost || now - peer.heard > peer.timeout;
  const bool restarted = peer.incarnation != incarnation;
  peer = Peer{now, incarnation, level, false, peer.timeout};
  if (restarted) {
    return LivenessChange::kRestarted;
  }
  return was_lost ? LivenessChange::kReturned : LivenessChange::kSame;
}

void LivenessTracker::allow(NodeId peer, Duration silence) {
  if (const auto found = peers_.find(peer); found != peers_.end()) {
    found->second.timeout = std::max(timeout_, silence);
  }
}

bool LivenessTracker::alive(NodeId peer, Instant now) const {
  const auto found = peers_.find(peer);
  return found != peers_.end() && !found->second.lost &&
         now - found->second.heard <= found->second.timeout;
}

uint8_t LivenessTracker::level_of(NodeId peer) const {
  const auto found = peers_.find(peer);
  if (found == peers_.end()) {
    return 0;
  }
  return found->second.level;
}

std::vector<NodeId> LivenessTracker::take_lost(Instant now) {
  std::vector<NodeId> lost;
  for (auto& [id, peer] : peers_) {
    if (!peer.lost && now - peer.heard > peer.timeout) {
      peer.lost = true;
      lost.push_back(id);
    }
  }
  return lost;
}

namespace {

// A node lengthens its timeouts for distant peers, based on an estimate of the round-trip time. The
// estimate is the smallest sample in the current and the previous period of length kPeriod. An
// estimate below kNoise counts as zero.
constexpr Duration kPeriod = Duration::seconds(3);
constexpr Duration kNoise = Duration::millis(5);
constexpr auto kSpanNanosMax = static_cast<uint64_t>(Duration::seconds(86'400).nanos());

void write_span(Duration span, Writer& writer) {
  writer.varint(std::min(static_cast<uint64_t>(span.nanos()), kSpanNanosMax));
}

Duration read_span(Reader& reader) {
  return Duration::nanos(static_cast<int64_t>(std::min(reader.varint(), kSpanNanosMax)));
}

}  // namespace

void RoundTripTimes::write(NodeId peer, const PeerSettings& own, Instant now,
                           std::string& out) const {
  const auto known = peers_.find(peer);
  Writer writer(out);
  writer.u64(static_cast<uint64_t>(now.nanos()));
  writer.u64(known == peers_.end() ? 0 : known->second.sent);
  write_span(known == peers_.end() ? Duration() : now - known->second.heard, writer);
  write_span(own.pause, writer);
  write_span(own.leader_stickiness, writer);
}

RoundTripTimes::UpdateResult RoundTripTimes::on_item(NodeId from, std::string_view bytes,
                                                     Instant now) {
  Reader reader(bytes);
  const uint64_t sent = reader.u64();
  const uint64_t echoed = reader.u64();
  const Duration held = read_span(reader);
  const PeerSettings peer_settings{read_span(reader), read_span(reader)};
  if (!reader.ok() || (peers_.size() >= limits::kPeersMax && !peers_.contains(from))) {
    return UpdateResult::kMalformed;
  }
  Peer& peer = peers_[from];
  bool has_changed = peer.peer_settings.pause != peer_settings.pause ||
                     peer.peer_settings.leader_stickiness != peer_settings.leader_stickiness;
  peer.sent = sent;
  peer.heard = now;
  peer.peer_settings = peer_settings;
  // The peer echoes our timestamp and says how long it has held it, which gives a round-trip
  // sample. Ignore implausible samples. After this machine has rebooted, the echoed timestamp may
  // come from its earlier monotonic clock. And if the peer waited a long time before echoing it,
  // the drift between the two clocks outweighs the network delay.
  const uint64_t since = static_cast<uint64_t>(now.nanos()) - echoed;
  if (echoed != 0 && since < kSpanNanosMax && held < kPeriod &&
      add_sample(peer, Duration::nanos(static_cast<int64_t>(since)) - held, now)) {
    has_changed = true;
    farthest_ = Duration();
    for (const auto& [id, each] : peers_) {
      farthest_ = std::max(farthest_, each.followed);
    }
  }
  return has_changed ? UpdateResult::kChanged : UpdateResult::kNone;
}

bool RoundTripTimes::add_sample(Peer& peer, Duration sample, Instant now) {
  if (now - peer.period_began >= kPeriod) {
    peer.period_began = now;
    peer.least_before = std::exchange(peer.least, kNoSample);
  }
  peer.least = std::min(peer.least, std::max(sample, Duration()));
  const Duration least = std::min({peer.least, peer.least_before, kFollowedMax});
  const Duration wanted = least < kNoise ? Duration() : least;
  // Hysteresis: ignore changes of up to an eighth.
  if (std::max(wanted, peer.followed) - std::min(wanted, peer.followed) <= peer.followed / 8) {
    return false;
  }
  peer.followed = wanted;
  return true;
}

std::optional<Duration> RoundTripTimes::measured(NodeId peer) const {
  const auto known = peers_.find(peer);
  const Duration least =
      known == peers_.end() ? kNoSample : std::min(known->second.least, known->second.least_before);
  if (least == kNoSample) {
    return std::nullopt;
  }
  return least;
}

Duration RoundTripTimes::followed(NodeId peer) const {
  const auto known = peers_.find(peer);
  if (known == peers_.end()) {
    return Duration();
  }
  return known->second.followed;
}

std::optional<RoundTripTimes::PeerSettings> RoundTripTimes::peer_settings(NodeId peer) const {
  const auto known = peers_.find(peer);
  if (known == peers_.end()) {
    return std::nullopt;
  }
  return known->second.peer_settings;
}

}  // namespace quorate::rpc
