// SPDX-License-Identifier: Apache-2.0
// Finds the windows of a query plan, and says when its nodes emit rows.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream {

inline constexpr const char* kEndOfInputText = "when the input ends";

// Describes when a plan node emits rows, for example "when the input ends". Returns "" if the node
// does not wait.
[[nodiscard]] std::string describe_emit_condition(const kernel::PlanNode& node);

// Lists the nodes of a query, each with its inputs and the time at which it emits rows.
[[nodiscard]] std::string describe_query(const kernel::Statement& query);

[[nodiscard]] bool waits_for_end(const kernel::PlanNode& node);

// Returns this node or an upstream node for which `is_wanted` is true, or null.
[[nodiscard]] const kernel::PlanNode* find_upstream(
    const kernel::Plan& plan, const kernel::PlanNode& node,
    const std::function<bool(const kernel::PlanNode&)>& is_wanted);

// Returns the time windows of a plan, so that the reader of an input table (SourceDispatcher) knows
// at which times a window may close.
//
// A node that reads the output of a sliding window aggregation is a special case. It declares a
// tumbling window (slide == size), but closes a window after every slide of the aggregation. So the
// aggregation's window is returned for that node.
[[nodiscard]] std::vector<kernel::WindowSpec> timed_windows(const kernel::Plan& plan);

// Returns one line for each reason why a query cannot run indefinitely or resume from a checkpoint.
[[nodiscard]] std::vector<std::string> streaming_problems(
    const std::vector<kernel::Statement>& statements);
// Explains why the query, which follows `statements`, will never emit a row. Returns "" if it can.
[[nodiscard]] std::string no_output_reason(const kernel::Statement& query,
                                           const std::vector<kernel::Statement>& statements);

}  // namespace quorate::stream
