// SPDX-License-Identifier: Apache-2.0
#include "node/serving/fair_queue.h"

#include <algorithm>

namespace quorate::node {
namespace {

// The number of flows that are remembered. A forgotten flow gets one turn too early.
constexpr size_t kFlowsMax = 256;
// The limit for the estimated time of a flow's next command. A higher estimate would make a flow
// that was slow only once wait for much longer than it has run.
constexpr Duration kEstimateMax = Duration::millis(250);
// The flow to which the time of all fast scripts is charged.
constexpr uint32_t kFastScriptFlow = 0;

}  // namespace

void FairQueue::charge(FairnessKey sender, Duration time) {
  users_.charge(sender.user, time);
  // Fast scripts must advance the clock too, or a script that was slow once would stay behind them.
  scripts_.charge(time >= kSlowScriptThreshold ? sender.script : kFastScriptFlow, time);
}

void FairQueue::Flows::charge(uint32_t flow, Duration time) {
  if (flows_.size() == kFlowsMax && !flows_.contains(flow)) {
    flows_.erase(
        std::ranges::min_element(flows_, {}, [](const auto& it) { return it.second.finish_time; }));
  }
  Flow& charged = flows_[flow];
  const Duration start = std::max(charged.finish_time, virtual_time_ - charged.estimate);
  virtual_time_ = std::max(virtual_time_, start);
  charged = {start + time, std::min(time, kEstimateMax)};
}

Duration FairQueue::Flows::virtual_time_lead_of(uint32_t flow) const {
  const auto found = flows_.find(flow);
  if (found == flows_.end()) {
    return Duration();
  }
  return std::max(found->second.finish_time + found->second.estimate, virtual_time_) -
         virtual_time_;
}

}  // namespace quorate::node
