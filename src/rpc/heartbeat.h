// SPDX-License-Identifier: Apache-2.0
// Heartbeats between nodes, one per pair and interval whatever the number of groups. Quiet groups
// send no heartbeats of their own and rely on these: a follower of a quiet group starts an election
// when the leader's node is lost or has restarted.
//
//   kHeartbeat item = incarnation u64, level u8, then what the node adds (docs/formats/rpc.md)
//
// An incarnation is a number that a node has once per process start. If it changes, the peer has
// lost the contents of its memory, even if no heartbeat was missed in between. The level shows
// which commands the peer's release understands (state/machine.h).
//
// Pure: time enters as data.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::rpc {

enum class Heard : uint8_t {
  kSame,       // alive as before
  kReturned,   // first word ever, or after it was lost
  kRestarted,  // another incarnation
  kMalformed,  // ignored
};

class Liveness {
 public:
  static constexpr size_t kBeatBytes = sizeof(uint64_t) + sizeof(uint8_t);

  // A peer is lost when no heartbeat comes from it for `timeout`.
  Liveness(Duration timeout, uint64_t incarnation, uint8_t level)
      : timeout_(timeout), incarnation_(incarnation), level_(level) {}

  void write_beat(std::string& out) const;
  [[nodiscard]] Heard on_beat(NodeId from, std::string_view bytes, Instant now);
  // A peer that is far away, or sends its heartbeats rarely, may be silent for longer.
  void allow(NodeId peer, Duration silence);
  void forget(NodeId peer) { peers_.erase(peer); }

  [[nodiscard]] bool alive(NodeId peer, Instant now) const;
  // The level that the peer reported last, even if it is lost since; 0 if it never did.
  [[nodiscard]] uint8_t level_of(NodeId peer) const;
  // Returns the peers that have been lost since the last call. Each loss is reported once.
  [[nodiscard]] std::vector<NodeId> take_lost(Instant now);

 private:
  struct Peer {
    Instant heard;
    uint64_t incarnation = 0;
    uint8_t level = 0;
    bool lost = false;
    Duration timeout;
  };

  const Duration timeout_;
  const uint64_t incarnation_;
  const uint8_t level_;
  std::map<NodeId, Peer> peers_;
};

// Distances: the round trip to each peer, measured by an item that travels with the heartbeats.
//
//   kTiming item = sent u64, echoed u64, held varint, pause varint, loyalty varint
//
// Each item returns the newest `sent` that came from its receiver, and says how long that was held
// here. So a round trip needs no message of its own, and no clocks that agree. The smallest one of
// the last few seconds counts: a busy or suspended process is not a distant one.
//
// Pure: time enters as data.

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
