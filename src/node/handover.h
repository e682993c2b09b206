// SPDX-License-Identifier: Apache-2.0
// Handover: what happens to the cached values of a group that only this node has, before another
// node becomes its leader: they are saved (service/cache/savings.h).
//
//   begin() --> nothing to save -----------------------------> the transfer begins
//      \-----> writes are due at once, and the last wait --> tick(): all is saved --^
//                                                       \--> the store does not take them: stay
//
// While the store does not take them, the group stays here, and is not asked again for a while.
#pragma once

#include <cstdint>
#include <utility>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/home_store.h"

namespace quorate::node {

class Handover {
 public:
  static constexpr Duration kPatience = Duration::seconds(2);
  // Writes to the cache may wait during a try.
  static constexpr Duration kPause = Duration::seconds(30);

  enum class Step : uint8_t { kReady, kSaving, kRefused };

  // `heir` is to lead the group, which this node leads now.
  [[nodiscard]] Step begin(coherence::HomeStore& store, GroupId group, NodeId heir, Instant now) {
    if (store.unsaved(group) == 0) {
      return Step::kReady;
    }
    if (is_saving()) {
      return Step::kSaving;
    }
    if (now < again_) {
      return Step::kRefused;
    }
    store.hand_over(group, true);
    heir_ = heir;
    until_ = now + kPatience;
    return Step::kSaving;
  }

  // Returns the heir once everything is saved.
  [[nodiscard]] NodeId tick(const coherence::HomeStore& store, GroupId group, Instant now) {
    if (is_saving() && store.unsaved(group) == 0) {
      return std::exchange(heir_, NodeId());
    }
    if (is_saving() && now >= until_) {
      heir_ = NodeId();
      again_ = now + kPause;
    }
    return {};
  }

  [[nodiscard]] bool is_saving() const { return !heir_.none(); }
  // This node leads the group no more.
  void end() { heir_ = NodeId(); }

 private:
  NodeId heir_;
  Instant until_;
  Instant again_;
};

}  // namespace quorate::node
