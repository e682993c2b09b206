// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/cluster_clock.h"

#include <algorithm>
#include <vector>

#include "base/codec.h"
#include "base/mutant.h"

namespace quorate::node {
namespace {

bool exceeds_tolerance(Duration offset) {
  return offset > ClusterClock::kSkewTolerance ||
         offset < Duration() - ClusterClock::kSkewTolerance;
}

// Heartbeats carry the sender's clock reading, and a delayed heartbeat makes that clock seem
// behind. So the estimate of a peer's clock is lowered only after this many lower readings in a
// row. A clock that was really set back is thus noticed after 0.5 to 1 s. Meanwhile the nodes'
// cluster times can drift apart by up to 1/8 of that delay, the maximum rate of correction.
constexpr int kLowerReadingsMin = 10;

// Clock errors are corrected gradually. All nodes should do so at the same pace, so that the time
// does not jump when the leader changes. If this node's correction has progressed more than
// kSlewLeadMax further than a peer's, this node pauses its correction for kSlewPauseDuration.
constexpr Duration kSlewLeadMax = Duration::millis(30);
constexpr Duration kSlewPauseDuration = Duration::millis(250);

// Returns true if this node is more than kSlewLeadMax ahead of a peer in correcting its clock.
// `own_remaining_slew` is the correction that this node still has to make, and
// `peer_remaining_slew` is the peer's.
bool is_ahead_of_peer(Duration own_remaining_slew, Duration peer_remaining_slew) {
  return exceeds_tolerance(own_remaining_slew) &&
         (own_remaining_slew > Duration()
              ? peer_remaining_slew > own_remaining_slew + kSlewLeadMax
              : peer_remaining_slew < own_remaining_slew - kSlewLeadMax);
}

}  // namespace

bool ClusterClock::is_skewed() const {
  const Duration skew = system_clock_lead() + offset_to_median();
  return is_initialized_ && (skew > kSkewMax || skew < Duration() - kSkewMax);
}

void ClusterClock::write_reading(std::string& out) const {
  Writer writer(out);
  writer.stamp(system_clock_.wall());
  writer.stamp(is_initialized_ ? wall() : Stamp());
  writer.u64(is_initialized_
                 ? static_cast<uint64_t>((system_clock_lead() + offset_to_median()).nanos())
                 : 0);
}

void ClusterClock::on_reading(NodeId peer, std::string_view bytes, Instant now) {
  Reader in(bytes);
  const Stamp system_time = in.stamp();
  const Stamp peer_cluster_time = in.stamp();
  const Duration peer_remaining_slew = Duration::nanos(static_cast<int64_t>(in.u64()));
  if (!in.ok() || system_time <= Stamp() || MUTANT(clocks_are_not_compared)) {
    return;
  }
  peer_offsets_[peer].add(offset_of(system_time, now));
  // A node that has not yet timestamped a log entry need not correct its time gradually, so it
  // jumps to the peer's cluster time. Once it has an initial time (is_initialized_), it only jumps
  // forward.
  if (!is_in_use_ && peer_cluster_time > Stamp()) {
    const Duration offset = peer_cluster_time - wall_at(now);
    if (is_initialized_ ? offset > kSkewTolerance : exceeds_tolerance(offset)) {
      slewing_clock_.jump_by(offset);
    }
    is_initialized_ = true;
  }
  const Duration target_correction = offset_to_median();
  if (is_ahead_of_peer(system_clock_lead() + target_correction, peer_remaining_slew)) {
    slew_paused_until_ = now + kSlewPauseDuration;
  }
  slewing_clock_.set_correction(now < slew_paused_until_ ? Duration() - system_clock_lead()
                                                         : target_correction);
}

void ClusterClock::initialize() {
  is_initialized_ = true;
  if (const Duration offset = offset_to_median(); offset != Duration()) {
    slewing_clock_.jump_by(system_clock_lead() + offset);
  }
}

void ClusterClock::OffsetEstimator::add(Duration reading) {
  if (reading < value_) {
    recent_max_ = lower_count_ == 0 ? reading : std::max(recent_max_, reading);
    if (++lower_count_ < kLowerReadingsMin) {
      return;
    }
    reading = recent_max_;
  }
  value_ = reading;
  lower_count_ = 0;
}

Duration ClusterClock::offset_of(Stamp wall, Instant now) const {
  return Duration::micros(wall.micros()) - Duration::nanos(now.nanos());
}

// Returns the offset from this node's system clock to the median of all known system clocks, or
// zero if the offset is small. With an even number of clocks, the lower median is used: a key that
// expires a little late does less harm than one that expires early.
Duration ClusterClock::offset_to_median() const {
  const Duration own_offset = offset_of(system_clock_.wall(), system_clock_.now());
  std::vector<Duration> offsets = {Duration()};
  for (const auto& [peer, offset] : peer_offsets_) {
    offsets.push_back(offset.value() - own_offset);
  }
  const auto median = offsets.begin() + static_cast<ptrdiff_t>((offsets.size() - 1) / 2);
  std::nth_element(offsets.begin(), median, offsets.end());
  return exceeds_tolerance(*median) ? *median : Duration();
}

}  // namespace quorate::node
