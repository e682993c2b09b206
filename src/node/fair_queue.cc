// SPDX-License-Identifier: Apache-2.0
#include "node/fair_queue.h"

#include <algorithm>

namespace quorate::node {
namespace {

// The number of flows that are remembered. A forgotten flow gets one turn too early.
constexpr size_t kFlowsMax = 256;
// The flow to which the time of all fast scripts is charged.
constexpr uint32_t kFastScripts = 0;

}  // namespace

void FairQueue::charge(Sender sender, Duration time) {
  users_.charge(sender.user, time);
  // Fast scripts must advance the clock too, or a script that was slow once would stay behind them.
  scripts_.charge(time >= kSlowScript ? sender.script : kFastScripts, time);
}

void FairQueue::Flows::charge(uint32_t flow, Duration time) {
  if (finishes_.size() == kFlowsMax && !finishes_.contains(flow)) {
    finishes_.erase(
        std::ranges::min_element(finishes_, {}, [](const auto& entry) { return entry.second; }));
  }
  Duration& finish = finishes_[flow];
  clock_ = std::max(clock_, finish);
  finish = clock_ + time;
}

Duration FairQueue::Flows::ahead(uint32_t flow) const {
  const auto found = finishes_.find(flow);
  return found == finishes_.end() ? Duration() : std::max(found->second, clock_) - clock_;
}

}  // namespace quorate::node
