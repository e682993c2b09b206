// SPDX-License-Identifier: Apache-2.0
#include "rpc/heartbeat.h"

#include <algorithm>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::rpc {

void Liveness::write_beat(std::string& out) const {
  Writer writer(out);
  writer.u64(incarnation_);
  writer.u8(level_);
}

Heard Liveness::on_beat(NodeId from, std::string_view bytes, Instant now) {
  Reader in(bytes);
  const uint64_t incarnation = in.u64();
  const uint8_t level = in.u8();
  // A later version may add fields after these, which are ignored.
  if (!in.ok()) {
    return Heard::kMalformed;
  }
  const auto found = peers_.find(from);
  if (found == peers_.end()) {
    if (peers_.size() >= limits::kPeersMax) {
      return Heard::kMalformed;
    }
    peers_.emplace(from, Peer{now, incarnation, level, false, timeout_});
    return Heard::kReturned;
  }
  Peer& peer = found->second;
  const bool was_lost = peer.lost || now - peer.heard > peer.timeout;
  const bool restarted = peer.incarnation != incarnation;
  peer = Peer{now, incarnation, level, false, peer.timeout};
  if (restarted) {
    return Heard::kRestarted;
  }
  return was_lost ? Heard::kReturned : Heard::kSame;
}

void Liveness::allow(NodeId peer, Duration silence) {
  if (const auto found = peers_.find(peer); found != peers_.end()) {
    found->second.timeout = std::max(timeout_, silence);
  }
}

bool Liveness::alive(NodeId peer, Instant now) const {
  const auto found = peers_.find(peer);
  return found != peers_.end() && !found->second.lost &&
         now - found->second.heard <= found->second.timeout;
}

uint8_t Liveness::level_of(NodeId peer) const {
  const auto found = peers_.find(peer);
  return found == peers_.end() ? 0 : found->second.level;
}

std::vector<NodeId> Liveness::take_lost(Instant now) {
  std::vector<NodeId> lost;
  for (auto& [id, peer] : peers_) {
    if (!peer.lost && now - peer.heard > peer.timeout) {
      peer.lost = true;
      lost.push_back(id);
    }
  }
  return lost;
}

}  // namespace quorate::rpc
