// SPDX-License-Identifier: Apache-2.0
#include "state/lease_heartbeats.h"

#include <algorithm>

#include "base/mutant.h"

namespace quorate::state {

void LeaseHeartbeats::begin(Instant now) {
  last_heartbeats_.clear();
  prune_threshold_ = kPruneThresholdMin;
  silence_floor_ = now;
  last_tick_at_ = now;
}

void LeaseHeartbeats::end() { last_heartbeats_.clear(); }

void LeaseHeartbeats::tick(Instant now) {
  if (now - last_tick_at_ >= kStallThreshold) {
    begin(now);
  }
  last_tick_at_ = now;
}

void LeaseHeartbeats::record_heartbeat(ServiceId service, std::string_view subject, Instant now,
                                       const LeaseExists& lease_exists) {
  if (MUTANT(heartbeats_unheard)) {
    return;
  }
  const auto found = last_heartbeats_.find(std::pair(service, subject));
  if (found != last_heartbeats_.end()) {
    found->second = now;
    return;
  }
  last_heartbeats_.emplace(Key(service, subject), now);
  if (last_heartbeats_.size() >= prune_threshold_) {
    std::erase_if(last_heartbeats_, [&](const auto& entry) {
      return !lease_exists(entry.first.first, entry.first.second);
    });
    prune_threshold_ = std::max(kPruneThresholdMin, 2 * last_heartbeats_.size());
  }
}

Duration LeaseHeartbeats::silence_of(ServiceId service, std::string_view subject,
                                     Instant now) const {
  const auto found = last_heartbeats_.find(std::pair(service, subject));
  const Instant since = MUTANT(lease_without_grace) ? Instant() : silence_floor_;
  const Instant last = found == last_heartbeats_.end() ? since : std::max(since, found->second);
  // The caller may have read its clock before the last heartbeat was recorded.
  return std::max(now, last) - last;
}

}  // namespace quorate::state
