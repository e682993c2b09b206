// SPDX-License-Identifier: Apache-2.0
// Node-level heartbeats and round-trip measurement. Each pair of nodes exchanges one heartbeat per
// interval, however many groups they share. Idle ("quiet") groups send no Raft heartbeats. Their
// followers restart the election timer when the node-level heartbeats show that the leader's node
// has fallen silent or restarted.
//
//   kHeartbeat item = incarnation u64, level u8, then what the node adds (docs/formats/rpc.md)
//
// The incarnation changes with every process start. So a restart is detected even if no heartbeat
// was missed. The level is the newest version of the replicated formats that the sender's release
// supports (state/machine.h).
//
// The class does no I/O and reads no clock: the caller passes the time.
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

enum class LivenessChange : uint8_t {
  kStillAlive,   // the peer was already known to be alive
  kBecameAlive,  // the first heartbeat, or the first after the peer was lost
  kRestarted,    // the peer has restarted since its last heartbeat
  kMalformed,    // the heartbeat was invalid and is ignored
};

class LivenessTracker {
 public:
  static constexpr size_t kHeartbeatBytes = sizeof(uint64_t) + sizeof(uint8_t);

  // A peer is lost when no heartbeat comes from it for `timeout`.
  LivenessTracker(Duration timeout, uint64_t incarnation, uint8_t format_level)
      : timeout_(timeout), incarnation_(incarnation), format_level_(format_level) {}

  void write_heartbeat(std::string& out) const;
  [[nodiscard]] LivenessChange on_heartbeat(NodeId from, std::string_view bytes, Instant now);
  // Sets the peer's timeout to `timeout`, if that is longer than the default. It is used for a peer
  // that is far away or sends its heartbeats rarely.
  void extend_timeout(NodeId peer, Duration timeout);
  void remove_peer(NodeId peer) { peers_.erase(peer); }

  [[nodiscard]] bool is_alive(NodeId peer, Instant now) const;
  // Returns the newest data format (format level) that the peer supports, or 0 if the peer has
  // never reported it. The value is kept even after the peer's heartbeats have timed out.
  [[nodiscard]] uint8_t level_of(NodeId peer) const;
  // Returns the peers whose heartbeats have timed out since the last call, each only once.
  [[nodiscard]] std::vector<NodeId> take_timed_out(Instant now);

 private:
  struct Peer {
    Instant last_received_at;
    uint64_t incarnation = 0;
    uint8_t format_level = 0;
    bool timed_out = false;
    Duration timeout;
  };

  const Duration timeout_;
  const uint64_t incarnation_;
  const uint8_t format_level_;
  std::map<NodeId, Peer> peers_;
};

// RoundTripTimes: measures the round-trip time to each peer, using timestamps that are sent along
// with the heartbeats.
//
//   kTiming item = peer_timestamp u64, echoed_timestamp u64, hold_time varint,
//                  heartbeat_interval varint, leader_stickiness varint
//
// Node A sends its current time as `peer_timestamp`. In its next item, node B returns that time as
// `echoed_timestamp`, and sets `hold_time` to the time since A's item arrived. The round trip is
// `now - echoed_timestamp - hold_time` on A's clock, so the clocks need not be synchronized. The
// minimum of the last few seconds is used, so that a busy or suspended peer does not look distant.
// For `heartbeat_interval` and `leader_stickiness`, see PeerSettings.
//
// The class does no I/O and reads no clock: the caller passes the time.

class RoundTripTimes {
 public:
  // Timeouts grow with the round-trip time to a peer. For that purpose, the round-trip time is
  // capped at this value.
  static constexpr Duration kRoundTripTimeMax = Duration::millis(500);

  // Settings that a node reports to its peers.
  struct PeerSettings {
    Duration heartbeat_interval;  // its heartbeat interval for this peer
    Duration leader_stickiness;   // how long it refuses votes after hearing from a leader
  };
  enum class UpdateResult : uint8_t { kNone, kChanged, kMalformed };

  void write(NodeId peer, const PeerSettings& own_settings, Instant now, std::string& out) const;
  // Returns kChanged if effective_rtt() or peer_settings() of the peer has changed.
  [[nodiscard]] UpdateResult on_item(NodeId peer, std::string_view bytes, Instant now);
  void remove_peer(NodeId peer) { peers_.erase(peer); }

  // Returns the minimum recent round-trip time to the peer, or nothing if none has been measured.
  [[nodiscard]] std::optional<Duration> measured_rtt(NodeId peer) const;
  // Returns the round-trip time from which the peer's timeouts are computed. The value tracks
  // measured_rtt(), but ignores small changes and is capped at kRoundTripTimeMax. Round trips below
  // 5 ms, as within a data center, count as zero.
  [[nodiscard]] Duration effective_rtt(NodeId peer) const;
  [[nodiscard]] Duration max_rtt() const { return max_rtt_; }
  [[nodiscard]] std::optional<PeerSettings> peer_settings(NodeId peer) const;

 private:
  static constexpr Duration kNoSample = Duration::nanos(INT64_MAX);

  struct Peer {
    uint64_t peer_timestamp = 0;  // the peer's newest timestamp, on its own clock
    Instant last_received_at;
    PeerSettings peer_settings;
    Duration min_rtt = kNoSample;  // the smallest sample since `period_start`
    Duration previous_min_rtt = kNoSample;
    Instant period_start;
    Duration effective_rtt;
  };

  // Records one round-trip measurement. Returns true if `peer.followed`, the round-trip time from
  // which timeouts are computed, has changed as a result.
  [[nodiscard]] static bool add_sample(Peer& peer, Duration sample, Instant now);

  std::map<NodeId, Peer> peers_;
  Duration max_rtt_;
};

}  // namespace quorate::rpc
