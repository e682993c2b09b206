// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan_windows.h"

namespace quorate::stream {

std::string waits_for(const kernel::PlanNode& node) {
  const bool gathers = node.kind == kernel::PlanNode::Kind::kAggregate ||
                       node.kind == kernel::PlanNode::Kind::kQuery;
  if (!gathers || node.inputs.empty()) {
    return {};
  }
  const kernel::WindowSpec& window = node.windows.front();
  if (window.is_whole) {
    return "when a session has ended";
  }
  return window.is_timed() ? "when a window closes" : kAtTheEnd;
}

bool waits_for_end(const kernel::PlanNode& node) { return waits_for(node) == kAtTheEnd; }

const kernel::PlanNode* find_upstream(
    const kernel::Plan& plan, const kernel::PlanNode& node,
    const std::function<bool(const kernel::PlanNode&)>& is_wanted) {
  const kernel::PlanNode* found = is_wanted(node) ? &node : nullptr;
  for (size_t i = 0; found == nullptr && i < node.inputs.size(); ++i) {
    found = find_upstream(plan, plan.nodes[node.inputs[i]], is_wanted);
  }
  return found;
}

std::vector<kernel::WindowSpec> timed_windows(const kernel::Plan& plan) {
  std::vector<kernel::WindowSpec> windows;
  for (const kernel::PlanNode& node : plan.nodes) {
    for (size_t i = 0; !waits_for(node).empty() && i < node.inputs.size(); ++i) {
      const kernel::WindowSpec& window = node.windows[i];
      const auto slides = [&window](const kernel::PlanNode& one) {
        return !one.windows.empty() && one.windows[0].size == window.size &&
               one.windows[0].slide > 0 && one.windows[0].slide < window.size;
      };
      if (window.is_timed()) {
        const kernel::PlanNode* const panes =
            find_upstream(plan, plan.nodes[node.inputs[i]], slides);
        windows.push_back(panes && window.slide == window.size ? panes->windows[0] : window);
      }
    }
  }
  return windows;
}

}  // namespace quorate::stream
