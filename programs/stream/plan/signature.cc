// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/signature.h"

#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

// Returns true if the plan node keeps state. A query with such a node can be restored from a
// checkpoint only if the query is unchanged (see append_signature()).
bool keeps_state(const kernel::PlanNode& node) {
  switch (node.kind) {
    case kernel::PlanNode::Kind::kSource:
    case kernel::PlanNode::Kind::kMap:
    case kernel::PlanNode::Kind::kExpandPanes:
    case kernel::PlanNode::Kind::kUnion:
    case kernel::PlanNode::Kind::kDropNullTime:
    case kernel::PlanNode::Kind::kCheckUnique:
    case kernel::PlanNode::Kind::kLookup: return false;
    default: return true;
  }
}

// Appends a description of the plan and of the materialized views that it reads. Returns true if
// the plan or any of those views keeps state.
bool append_signature(const JobPlan& job, const kernel::Plan& plan, std::string& text) {
  bool has_state = false;
  for (const kernel::PlanNode& node : plan.nodes) {
    text += std::to_string(static_cast<int>(node.kind)) + node.text;
    for (const size_t input : node.inputs) {
      text += ' ' + std::to_string(input);
    }
    text += '\n';
    const kernel::Plan* const view = job.find_view(node.table);
    const bool view_has_state = view != nullptr && append_signature(job, *view, text);
    has_state = has_state || view_has_state || keeps_state(node);
  }
  return has_state;
}

}  // namespace

std::string table_signature(const kernel::ConnectorTable& table) {
  std::string text;
  for (const kernel::ColumnSpec& column : table.columns) {
    text += column.name + ' ' + column.type + ' ';
  }
  for (const auto& [option, value] : table.options) {
    text += may_change_on_resume(option) ? "" : option + '=' + value + ' ';
  }
  for (const kernel::ComputedColumn& column : table.computed_columns) {
    text += column.name + " AS " + column.expression + ' ';
  }
  for (const std::string& column : table.key) {
    text += "key " + column + ' ';
  }
  text += table.arrival_column.empty() ? "" : table.arrival_column + " AS _arrival ";
  return text + "by " + table.event_time;
}

std::string query_signature(const JobPlan& job, const kernel::Plan& plan) {
  std::string text;
  return append_signature(job, plan, text) ? text : "";
}

std::string kind_of_sink(const JobPlan& job, const std::string& target) {
  const auto found = job.tables().find(target);
  if (found == job.tables().end()) {
    return "";
  }
  const kernel::ConnectorTable& table = found->second;
  return option(table, "connector") + (table.rotation_period > 0 ? " rotating" : "") +
         (option(table, "delivery") == "at_least_once" ? kAtLeastOnceSuffix : "");
}

}  // namespace quorate::stream
