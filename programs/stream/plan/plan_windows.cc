// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/plan_windows.h"

#include <algorithm>

#include "base/format.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

// Returns true if the node reads an unbounded table, directly or through materialized views.
bool has_unbounded_input(const kernel::PlanNode& node,
                         const std::vector<kernel::Statement>& statements) {
  return std::ranges::any_of(statements, [&](const kernel::Statement& statement) {
    if (statement.plan.is_view && statement.target == node.table) {
      return std::ranges::any_of(statement.plan.nodes, [&](const kernel::PlanNode& input) {
        return has_unbounded_input(input, statements);
      });
    }
    const std::string& name = statement.table.name;
    return is_unbounded(statement.table) &&
           (node.table == name || node.table == kernel::late_table(name) ||
            node.table == kernel::skipped_table(name));
  });
}

}  // namespace

std::string describe_emit_condition(const kernel::PlanNode& node) {
  const bool buffers_rows = node.kind == kernel::PlanNode::Kind::kAggregate ||
                            node.kind == kernel::PlanNode::Kind::kQuery;
  if (!buffers_rows || node.inputs.empty()) {
    return {};
  }
  const kernel::WindowSpec& window = node.windows.front();
  if (window.is_per_watermark) {
    return "when a session has ended";
  }
  return window.is_timed() ? "when a window closes" : kEndOfInputText;
}

bool waits_for_end(const kernel::PlanNode& node) {
  return describe_emit_condition(node) == kEndOfInputText;
}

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
    for (size_t i = 0; !describe_emit_condition(node).empty() && i < node.inputs.size(); ++i) {
      const kernel::WindowSpec& window = node.windows[i];
      const auto is_sliding_of_same_size = [&window](const kernel::PlanNode& candidate) {
        return !candidate.windows.empty() && candidate.windows[0].size == window.size &&
               candidate.windows[0].slide > 0 && candidate.windows[0].slide < window.size;
      };
      if (window.is_timed()) {
        const kernel::PlanNode* const sliding_node =
            find_upstream(plan, plan.nodes[node.inputs[i]], is_sliding_of_same_size);
        windows.push_back(sliding_node && window.slide == window.size ? sliding_node->windows[0]
                                                                      : window);
      }
    }
  }
  return windows;
}

std::string describe_query(const kernel::Statement& query) {
  std::string text = query.target.empty() ? "query\n" : str_format("query into {}\n", query.target);
  for (size_t i = 0; i < query.plan.nodes.size(); ++i) {
    const kernel::PlanNode& node = query.plan.nodes[i];
    text += str_format("  {}: {}", i, node.text);
    for (const size_t input : node.inputs) {
      text += (input == node.inputs.front() ? "  <- " : ", ") + std::to_string(input);
    }
    std::string wait_description;
    if (node.is_updating) {
      wait_description = "emits updates and deletions";
    } else if (node.kind == kernel::PlanNode::Kind::kOver ||
               node.kind == kernel::PlanNode::Kind::kKeyedFunction || node.buffers_left) {
      wait_description = "when the watermark passes a row's event time";
    } else {
      wait_description = describe_emit_condition(node);
    }
    text += wait_description.empty() ? "\n" : str_format("  ({})\n", wait_description);
  }
  return text;
}

std::vector<std::string> streaming_problems(const std::vector<kernel::Statement>& statements) {
  std::vector<std::string> problems;
  size_t number = 0;
  for (const kernel::Statement& statement : statements) {
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      continue;
    }
    const std::string query = str_format("query {}: ", ++number);
    for (const kernel::PlanNode& node : statement.plan.nodes) {
      if (waits_for_end(node)) {
        problems.push_back(str_format("{}it emits rows only when the input ends: {}", query,
                                      statement.plan.not_streamable_reason));
        break;
      }
    }
    for (const std::string& expression : statement.plan.nondeterministic_expressions) {
      problems.push_back(str_format("{}its results would differ after a restart, because of {}",
                                    query, expression));
    }
  }
  return problems;
}

std::string no_output_reason(const kernel::Statement& query,
                             const std::vector<kernel::Statement>& statements) {
  const auto reads_unbounded = [&statements](const kernel::PlanNode& node) {
    return has_unbounded_input(node, statements);
  };
  for (const kernel::PlanNode& node : query.plan.nodes) {
    const bool waits = query.kind == kernel::Statement::Kind::kQuery && waits_for_end(node);
    if (const auto* const source =
            waits ? find_upstream(query.plan, node, reads_unbounded) : nullptr) {
      return str_format("this query emits rows only when its input ends, and {} has no end: {}",
                        source->table, query.plan.not_streamable_reason);
    }
  }
  return {};
}

}  // namespace quorate::stream
