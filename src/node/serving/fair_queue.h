// SPDX-License-Identifier: Apache-2.0
// FairQueue: decides whose waiting scripts the leader runs first, so that the slow scripts of one
// user cannot starve those of the others. It also sorts a backlog of reads (read_path.h).
//
// The algorithm is weighted fair queueing with equal weights. Each flow has a finish time on a
// virtual clock, and the flow whose next command would finish first runs first. Its time is
// estimated from the flow's last one. So a fast flow goes before any number of slow ones, and busy
// flows get equal time. An idle flow saves up no more time than that estimate.
//
// There are two levels of flows: users, and the different scripts of one user. The second level
// protects an application from its own endless script, also in a cluster without users.
#pragma once

#include <compare>
#include <cstdint>
#include <map>

#include "base/time.h"
#include "node/runtime/options.h"

namespace quorate::node {

class FairQueue {
 public:
  // A script that is faster than this does not become a flow of its own. So a user's ordinary
  // scripts all have the same rank, and stay in one batch.
  static constexpr Duration kSlowScriptThreshold = Duration::millis(10);

  // Says how far a sender is ahead of its fair share. The lowest rank runs first.
  struct FairShareRank {
    Duration user;
    Duration script;
    auto operator<=>(const FairShareRank&) const = default;
  };

  // Records that a command of this sender has run for `time`.
  void charge(FairnessKey sender, Duration time);
  [[nodiscard]] FairShareRank rank_of(FairnessKey sender) const {
    return {users_.virtual_time_lead_of(sender.user), scripts_.virtual_time_lead_of(sender.script)};
  }

 private:
  class Flows {
   public:
    void charge(uint32_t flow, Duration time);
    [[nodiscard]] Duration virtual_time_lead_of(uint32_t flow) const;

   private:
    struct Flow {
      Duration finish_time;
      Duration estimate;  // for its next command
    };

    Duration virtual_time_;
    std::map<uint32_t, Flow> flows_;
  };

  Flows users_;
  Flows scripts_;
};

}  // namespace quorate::node
