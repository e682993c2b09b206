// SPDX-License-Identifier: Apache-2.0
// LeaseHeartbeats: the client heartbeats that the leader of a group has received. A client sends
// them to keep a lease alive, for example on a lock. The thing that is leased is called the
// subject.
//
// Heartbeats are not logged. They are kept only here, and are lost when the leader changes, so a
// new leader cannot know which owners are alive. It acts as if every owner had sent a heartbeat at
// the start of its leadership, which renews every lease in full. A leader that was suspended does
// the same, because no heartbeat could reach it meanwhile.
//
// This class does no I/O and reads no clock: the caller passes the time. It must be used on the
// event loop's thread.
#pragma once

#include <cstddef>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/time.h"
#include "state/machine.h"

namespace quorate::state {

class LeaseHeartbeats {
 public:
  using LeaseExists = std::function<bool(ServiceId, std::string_view)>;

  // Call begin() when this replica becomes the leader, and end() when it loses the leadership.
  void begin(Instant now);
  void end();
  // Detects that the process was suspended. It must be called several times a second, even if no
  // heartbeats arrive. If a second has passed since the last call, it renews all leases, because a
  // suspended process cannot receive heartbeats.
  void tick(Instant now);
  // Records a heartbeat for the lease named `subject`. To bound memory, the map is pruned whenever
  // it has doubled in size: leases for which `lease_exists` returns false are dropped.
  void record_heartbeat(ServiceId service, std::string_view subject, Instant now,
                        const LeaseExists& lease_exists);

  // Returns the time since the subject's last heartbeat, or since begin() if there was none.
  [[nodiscard]] Duration silence_of(ServiceId service, std::string_view subject, Instant now) const;
  [[nodiscard]] size_t size() const { return last_heartbeats_.size(); }

 private:
  using Key = std::pair<ServiceId, std::string>;
  struct KeyOrder {
    using is_transparent = void;
    template <class Left, class Right>
    bool operator()(const Left& left, const Right& right) const {
      if (left.first != right.first) {
        return left.first < right.first;
      }
      return std::string_view(left.second) < std::string_view(right.second);
    }
  };
  static constexpr size_t kPruneThresholdMin = 1'024;
  static constexpr Duration kStallThreshold = Duration::seconds(1);

  std::map<Key, Instant, KeyOrder> last_heartbeats_;
  size_t prune_threshold_ = kPruneThresholdMin;
  Instant silence_floor_;  // silence is counted from this time at the earliest
  Instant last_tick_at_;
};

}  // namespace quorate::state
