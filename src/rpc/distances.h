// SPDX-License-Identifier: Apache-2.0
// Distances: the round trip to each peer, measured by an item that travels with the heartbeats.
//
//   kTiming item = sent u64, echoed u64, held varint, pause varint, loyalty varint
//
// Each item returns the newest `sent` that came from its receiver, and says how long that was held
// here. So a round trip needs no message of its own, and no clocks that agree. The smallest one of
// the last few seconds counts: a busy or suspended process is not a distant one.
//
// Pure: time enters as data.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::rpc {

class Distances {
 public:
  // Time-outs follow the round trip up to here.
  static constexpr Duration kFollowedMax = Duration::millis(500);

  // Settings that a node reports to its peers.
  struct Habits {
    Duration pause;    // between its heartbeats to this peer
    Duration loyalty;  // raft's election_timeout_min
  };
  enum class Change : uint8_t { kNone, kChanged, kMalformed };

  void write(NodeId peer, const Habits& own, Instant now, std::string& out) const;
  // kChanged: followed() or habits() of the peer are different now.
  [[nodiscard]] Change on_item(NodeId peer, std::string_view bytes, Instant now);
  void forget(NodeId peer) { peers_.erase(peer); }

  // Nothing before the first echo.
  [[nodiscard]] std::optional<Duration> measured(NodeId peer) const;
  // The value for time-outs. It ignores small changes, and is zero within a data center.
  [[nodiscard]] Duration followed(NodeId peer) const;
  [[nodiscard]] Duration farthest() const { return farthest_; }
  [[nodiscard]] std::optional<Habits> habits(NodeId peer) const;

 private:
  static constexpr Duration kNoSample = Duration::nanos(INT64_MAX);

  struct Peer {
    uint64_t sent = 0;  // by its clock
    Instant heard;
    Habits habits;
    Duration least = kNoSample;  // since `period_began`
    Duration least_before = kNoSample;
    Instant period_began;
    Duration followed;
  };

  // True if `followed` has changed.
  [[nodiscard]] static bool add_sample(Peer& peer, Duration sample, Instant now);

  std::map<NodeId, Peer> peers_;
  Duration farthest_;
};

}  // namespace quorate::rpc
