// SPDX-License-Identifier: Apache-2.0
// ClusterClock: the time by which a node stamps entries. No single wrong machine clock changes it.
//
// Every heartbeat between nodes carries three readings: the machine's wall clock, the time with
// which the sender stamps entries, if it has one, and how far that time still has to move.
//
//   start     A process continues with the time of the one before it (storage.h). After a reboot
//             it has no time of its own, and takes over that of the first peer that has one. If it
//             must lead before that, no node of the cluster is known to have kept the time, and it
//             takes the median of the machine clocks that it knows.
//   running   The time passes at the rate of the monotonic clock, and approaches the median of the
//             machine clocks by at most an eighth of the time that passes (SteadyClock). A node
//             waits while a peer has farther to go, or a change of leader would be a leap.
//
// Machine clocks that agree within kAgreed count as equal, so that a healthy cluster follows its
// machines and not the noise of the network. Offsets are relative to this node's monotonic clock,
// so the last reading of a peer stays valid while the peer is silent. A reading that was delayed,
// by the network or because this process was suspended, makes the peer's clock look behind, never
// ahead. So a reading that is ahead of the last one counts at once, and one that is behind counts
// if several in a row are.
//
// Runs on one loop. See docs/decisions/time.md.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/steady_clock.h"

namespace quorate::node {

class ClusterClock final : public env::Clock {
 public:
  static constexpr Duration kAgreed = Duration::millis(100);

  explicit ClusterClock(const env::Clock& machine) : machine_(machine), steady_(machine) {}

  [[nodiscard]] Instant now() const override { return machine_.now(); }
  [[nodiscard]] Stamp wall() const override { return steady_.wall(); }
  // For callers that have just asked for now().
  [[nodiscard]] Stamp wall_at(Instant now) const { return steady_.wall_at(now); }
  // How far the machine's wall clock is ahead of wall(), for the operator.
  [[nodiscard]] Duration behind() const { return steady_.behind(); }

  // This node leads a group. From now on it has a time, which other nodes take over.
  void establish() {
    if (!settled_) {
      decide();
    }
    is_relied_on_ = true;
  }

  // The time minus now(), once there is a time.
  [[nodiscard]] std::optional<Duration> kept() const {
    return settled_ ? std::optional(steady_.offset()) : std::nullopt;
  }
  // Continues with the time of an earlier process. Must be called before wall().
  void go_on(Duration kept) {
    settled_ = true;
    steady_.leap(kept - steady_.offset());
  }

  // Writes the reading of a heartbeat: the machine clock, the time or 0, and the way to go.
  void write_reading(std::string& out) const;
  // Ignores bytes that it cannot read: a peer of an older version sends no reading.
  void on_reading(NodeId peer, std::string_view bytes, Instant now);
  void forget(NodeId peer) { machines_.erase(peer); }

 private:
  void decide();
  [[nodiscard]] Duration offset_of(Stamp wall, Instant now) const;
  // The difference between the median of the machine clocks and this machine's clock.
  [[nodiscard]] Duration correction() const;

  // A peer's machine clock minus our monotonic clock.
  class Offset {
   public:
    void add(Duration reading);
    [[nodiscard]] Duration value() const { return value_; }

   private:
    Duration value_ = Duration::nanos(INT64_MIN);
    Duration lately_;  // the greatest of those that were less
    int less_ = 0;     // ... in a row
  };

  const env::Clock& machine_;
  env::SteadyClock steady_;
  bool settled_ = false;
  bool is_relied_on_ = false;  // it has stamped something
  std::map<NodeId, Offset> machines_;
  Instant waits_until_;  // for a peer that has farther to go
};

}  // namespace quorate::node
