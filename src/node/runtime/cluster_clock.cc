// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/cluster_clock.h"

#include <algorithm>
#include <vector>

#include "base/codec.h"
#include "base/mutant.h"

namespace quorate::node {
namespace {

bool is_far(Duration off) {
  return off > ClusterClock::kAgreed || off < Duration() - ClusterClock::kAgreed;
}

// Heartbeats carry the sender's clock reading, and a delayed heartbeat makes that clock seem
// behind. So the estimate of a peer's clock is lowered only after this many lower readings in a
// row. A clock that was really set back is thus noticed after 0.5 to 1 s. Meanwhile the nodes'
// cluster times can drift apart by up to 1/8 of that delay, the maximum rate of correction.
constexpr int kEnough = 10;

// Clock errors are corrected gradually. All nodes should do so at the same pace, so that the time
// does not jump when the leader changes. If this node's correction has progressed more than
// kLeadMax further than a peer's, this node pauses its correction for kWaitForPeer.
constexpr Duration kLeadMax = Duration::millis(30);
constexpr Duration kWaitForPeer = Duration::millis(250);

// Returns true if this node is more than kLeadMax ahead of a peer in correcting its clock.
// `own_way` is the correction that this node still has to make, and `other_way` is the peer's.
bool has_lead(Duration own_way, Duration other_way) {
  return is_far(own_way) &&
         (own_way > Duration() ? other_way > own_way + kLeadMax : other_way < own_way - kLeadMax);
}

}  // namespace

bool ClusterClock::is_skewed() const {
  const Duration skew = behind() + correction();
  return settled_ && (skew > kSkewMax || skew < Duration() - kSkewMax);
}

void ClusterClock::write_reading(std::string& out) const {
  Writer writer(out);
  writer.stamp(machine_.wall());
  writer.stamp(settled_ ? wall() : Stamp());
  writer.u64(settled_ ? static_cast<uint64_t>((behind() + correction()).nanos()) : 0);
}

void ClusterClock::on_reading(NodeId peer, std::string_view bytes, Instant now) {
  Reader in(bytes);
  const Stamp machine = in.stamp();
  const Stamp time = in.stamp();
  const Duration way = Duration::nanos(static_cast<int64_t>(in.u64()));
  if (!in.ok() || machine <= Stamp() || MUTANT(clocks_are_not_compared)) {
    return;
  }
  machines_[peer].add(offset_of(machine, now));
  // A node that has not yet timestamped a log entry need not correct its time gradually, so it
  // jumps to the peer's cluster time. Once it has an initial time (settled_), it only jumps
  // forward.
  if (!is_relied_on_ && time > Stamp()) {
    const Duration off = time - wall_at(now);
    if (settled_ ? off > kAgreed : is_far(off)) {
      steady_.jump_by(off);
    }
    settled_ = true;
  }
  const Duration wanted = correction();
  if (has_lead(behind() + wanted, way)) {
    waits_until_ = now + kWaitForPeer;
  }
  steady_.follow(now < waits_until_ ? Duration() - behind() : wanted);
}

void ClusterClock::decide() {
  settled_ = true;
  if (const Duration off = correction(); off != Duration()) {
    steady_.jump_by(behind() + off);
  }
}

void ClusterClock::OffsetEstimator::add(Duration reading) {
  if (reading < value_) {
    lately_ = less_ == 0 ? reading : std::max(lately_, reading);
    if (++less_ < kEnough) {
      return;
    }
    reading = lately_;
  }
  value_ = reading;
  less_ = 0;
}

Duration ClusterClock::offset_of(Stamp wall, Instant now) const {
  return Duration::micros(wall.micros()) - Duration::nanos(now.nanos());
}

// Returns the offset from this node's system clock to the median of all known system clocks, or
// zero if the offset is small. With an even number of clocks, the lower median is used: a key that
// expires a little late does less harm than one that expires early.
Duration ClusterClock::correction() const {
  const Duration own = offset_of(machine_.wall(), machine_.now());
  std::vector<Duration> off = {Duration()};
  for (const auto& [peer, offset] : machines_) {
    off.push_back(offset.value() - own);
  }
  const auto middle = off.begin() + static_cast<ptrdiff_t>((off.size() - 1) / 2);
  std::nth_element(off.begin(), middle, off.end());
  return is_far(*middle) ? *middle : Duration();
}

}  // namespace quorate::node
