// SPDX-License-Identifier: Apache-2.0
// ClusterClock: the clock from which a node takes the timestamps of entries. A single wrong system
// clock in the cluster does not affect it.
//
// Every heartbeat between nodes carries three readings: the sender's system clock, its cluster time
// (if it has one yet), and the remaining error of that time, which it corrects gradually (slews).
//
//   start     A restarted process continues with the saved cluster time (storage.h). After a
//             reboot it adopts the time of the first peer that has one. If it must lead before
//             that, it uses the median of the system clocks that it knows.
//   running   The time advances with the monotonic clock, and slews towards the median of the
//             system clocks at no more than 1/8 of the elapsed time (SlewingClock). A node stops
//             slewing while a peer lags behind it, so that a leader change causes no time jump.
//
// System clocks that differ by at most kSkewTolerance count as equal, so a healthy cluster follows
// its system clocks and ignores network jitter. Each peer's clock is stored as an offset from this
// node's monotonic clock, so the estimate keeps advancing while the peer is silent. The class
// Offset filters out readings from delayed heartbeats.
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
#include "env/slewing_clock.h"

namespace quorate::node {

class ClusterClock final : public env::Clock {
 public:
  static constexpr Duration kSkewTolerance = Duration::millis(100);
  static constexpr Duration kSkewMax = Duration::seconds(5);
  static constexpr size_t kReadingBytes = 3 * sizeof(uint64_t);

  explicit ClusterClock(const env::Clock& system_clock)
      : system_clock_(system_clock), slewing_clock_(system_clock) {}

  [[nodiscard]] Instant now() const override { return system_clock_.now(); }
  [[nodiscard]] Stamp wall() const override { return slewing_clock_.wall(); }
  // Like wall(), but saves a clock read if the caller has just called now().
  [[nodiscard]] Stamp wall_at(Instant now) const { return slewing_clock_.wall_at(now); }
  // Returns how far this machine's system clock is ahead of the cluster time. The value is reported
  // to the operator.
  [[nodiscard]] Duration system_clock_lead() const { return slewing_clock_.system_clock_lead(); }
  // True if wall() differs from the median of the system clocks by more than kSkewMax.
  [[nodiscard]] bool is_skewed() const;

  // Called when this node, as the leader of a group, relies on this clock for a timestamp. From
  // then on the clock never jumps, and other nodes may adopt its time.
  void mark_in_use() {
    if (!is_initialized_) {
      initialize();
    }
    is_in_use_ = true;
  }

  // Returns the offset to save for a restart: the cluster time minus the monotonic time. Returns
  // nothing if the node has no cluster time yet.
  [[nodiscard]] std::optional<Duration> offset_to_save() const {
    if (!is_initialized_) {
      return std::nullopt;
    }
    return slewing_clock_.offset();
  }
  // Continues the cluster time after a restart, from the saved result of offset_to_save(). Must be
  // called before wall().
  void restore_offset(Duration saved_offset) {
    is_initialized_ = true;
    slewing_clock_.jump_by(saved_offset - slewing_clock_.offset());
  }

  // Appends three values to a heartbeat: this machine's system clock, the cluster time (0 if there
  // is none yet), and the error of the cluster time that this node has yet to correct.
  void write_reading(std::string& out) const;
  // Processes the output of a peer's write_reading(). Bytes that cannot be decoded are ignored.
  void on_reading(NodeId peer, std::string_view bytes, Instant now);
  void remove_peer(NodeId peer) { peer_offsets_.erase(peer); }

 private:
  void initialize();
  [[nodiscard]] Duration offset_of(Stamp wall, Instant now) const;
  // Returns the median of all nodes' system clocks minus this node's system clock, or zero if they
  // differ by at most kSkewTolerance.
  [[nodiscard]] Duration offset_to_median() const;

  // Estimates a peer's system clock minus this node's monotonic clock. A delayed heartbeat makes
  // this offset appear too small. So the estimate rises at once, but falls only after several lower
  // readings in a row.
  class OffsetEstimator {
   public:
    void add(Duration reading);
    [[nodiscard]] Duration value() const { return value_; }

   private:
    Duration value_ = Duration::nanos(INT64_MIN);
    Duration recent_max_;  // the largest of the recent readings below value_
    int lower_count_ = 0;  // number of consecutive readings below value_
  };

  const env::Clock& system_clock_;
  env::SlewingClock slewing_clock_;
  bool is_initialized_ = false;
  // True once log entries may carry this clock's time. The clock must not jump after that.
  bool is_in_use_ = false;
  std::map<NodeId, OffsetEstimator> peer_offsets_;
  Instant slew_paused_until_;  // until then, the time is not adjusted, so that a slower peer can
                               // catch up
};

}  // namespace quorate::node
