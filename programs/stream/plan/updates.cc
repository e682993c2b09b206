// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/updates.h"

#include <algorithm>
#include <optional>
#include <set>

#include "base/format.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"

namespace quorate::stream {
namespace {

// Returns the indexes of the columns that form the table's key. Returns an empty list if the key
// does not consist of plain columns.
std::vector<size_t> key_columns(const kernel::ConnectorTable& table) {
  std::vector<std::string> names = table.key;
  const std::string key = option(table, "key");
  const std::string member = option(table, "member");
  if (option(table, "connector") == "sorted_set" && !key.empty()) {
    return {};
  }
  if (!key.empty() || !member.empty()) {
    names = {key.empty() ? member : key};
  } else if (names.empty()) {
    names = {table.columns.front().name};
  }
  std::vector<size_t> columns;
  for (size_t i = 0; i < table.columns.size(); ++i) {
    if (std::count(names.begin(), names.end(), table.columns[i].name) > 0) {
      columns.push_back(i);
    }
  }
  return columns;
}

// Traces a result column back through the projections (kMap nodes) at the end of the plan. Sets
// `node` to the node that feeds them. Returns the column's index in that node's output, or nullopt
// if a projection computes the column or filters rows.
std::optional<size_t> trace_through_maps(const kernel::Plan& plan, size_t column, size_t& node) {
  std::optional<size_t> found = column;
  for (node = plan.nodes.back().inputs[0]; plan.nodes[node].kind == kernel::PlanNode::Kind::kMap;
       node = plan.nodes[node].inputs[0]) {
    if (found) {
      found = plan.nodes[node].map->source_column(*found);
    }
  }
  return found;
}

Result<kernel::FilterProjectChain> compile_key(kernel::Engine& engine,
                                               const kernel::ConnectorTable& target) {
  return engine.compile(target.columns,
                        str_format("SELECT ({})::VARCHAR FROM edge", key_expression(target)));
}

// EmitMode says when a node of the query plan emits rows: as events arrive (kEvents), when a window
// closes (kWindows), when a session ends (kSessions), or at the end of the input (kEnd). kMixed is
// for a UNION ALL whose branches emit rows in no defined order relative to each other.
enum class EmitMode : uint8_t { kEvents, kWindows, kSessions, kEnd, kMixed };

// Returns when the plan node `node_index` emits its rows, by following its inputs. The last row
// written for a key wins, so this also makes the session and lookup nodes that it visits keep their
// rows in order. Sets `has_union` if it visits a UNION ALL.
EmitMode find_emit_mode(kernel::Plan& plan, size_t node_index, const ViewPlanLookup& find_view_plan,
                        bool& has_union) {
  using enum kernel::PlanNode::Kind;
  kernel::PlanNode& node = plan.nodes[node_index];
  switch (node.kind) {
    case kSource: {
      kernel::Plan* const view_plan = find_view_plan(node.table);
      if (view_plan == nullptr) {
        return EmitMode::kEvents;
      }
      return find_emit_mode(*view_plan, view_plan->nodes.size() - 1, find_view_plan, has_union);
    }
    case kLookup: node.is_ordered = node.ordered_query != nullptr; [[fallthrough]];
    case kMap:
    case kDropNullTime:
    case kExpandPanes: return find_emit_mode(plan, node.inputs[0], find_view_plan, has_union);
    case kSession: node.is_ordered = true; return EmitMode::kSessions;
    case kAggregate:
    case kQuery:
      if (node.windows[0].is_per_watermark) {
        return find_emit_mode(plan, node.inputs[0], find_view_plan, has_union);
      }
      if (node.windows[0].is_timed()) {
        return EmitMode::kWindows;
      }
      return EmitMode::kEnd;
    case kUnion: {
      has_union = true;
      std::set<EmitMode> modes;
      for (const size_t input : node.inputs) {
        modes.insert(find_emit_mode(plan, input, find_view_plan, has_union));
      }
      if (modes.size() > 1 || modes.contains(EmitMode::kSessions)) {
        return EmitMode::kMixed;
      }
      return *modes.begin();
    }
    default: return EmitMode::kEvents;
  }
}

}  // namespace

Status prepare_updates(kernel::Engine& engine, const kernel::ConnectorTable& target,
                       kernel::Plan& plan) {
  const auto fail = [&target](const std::string& text) {
    return Status(Code::kInvalidArgument, str_format("table {}: {}", target.name, text));
  };
  if (option(target, "delivery") == "at_least_once") {
    return fail(
        "this query emits updates, which cannot be delivered at least once: a restart "
        "would not retract the rows written since the last checkpoint");
  }
  const std::string key = key_expression(target);
  if (has_verbatim_format(target) && (key.empty() || !is_in_kafka(target))) {
    return fail(str_format(
        "this query emits updates, which format = '{}' can only write to a Kafka topic with a key",
        option(target, "format")));
  }
  if (key.empty()) {
    if (!option(target, "value").empty()) {
      return fail("this query emits updates, so a table with the option 'value' needs a key");
    }
    return Status::success();
  }
  size_t node = 0;
  const std::vector<size_t> columns = key_columns(target);
  std::set<size_t> key_source_columns;
  for (const size_t column : columns) {
    key_source_columns.insert(trace_through_maps(plan, column, node).value_or(SIZE_MAX));
  }
  kernel::PlanNode& aggregate_node = plan.nodes[node];
  if (!key_source_columns.empty() &&
      aggregate_node.kind == kernel::PlanNode::Kind::kUpdatingAggregate &&
      !aggregate_node.is_global && *key_source_columns.rbegin() < aggregate_node.keys.size()) {
    if (key_source_columns.size() < aggregate_node.keys.size()) {
      return fail(
          "its key must have all columns of GROUP BY, or different groups would overwrite each "
          "other. For GROUP BY a, b, declare the table with PRIMARY KEY (a, b). If a alone "
          "identifies a row, write GROUP BY a, and select any_value(b) instead of b");
    }
    // The plan's last node computes the net change for each key of the table. It is not needed if
    // the key is the only GROUP BY column: the aggregation can then emit upserts directly.
    if (columns.size() == 1) {
      aggregate_node.emits_upserts = true;
      plan.nodes.pop_back();
      return Status::success();
    }
  }
  auto chain = compile_key(engine, target);
  RETURN_IF_ERROR(chain);
  plan.nodes.back().sink_key = std::move(*chain);
  plan.nodes.back().text += " by " + key;
  return Status::success();
}

Status prepare_append_only(kernel::Engine& engine, const kernel::ConnectorTable& target,
                           kernel::Plan& plan, const ViewPlanLookup& find_view_plan) {
  // A table without a key never replaces rows, so there is nothing to check. The option `key` of a
  // Kafka topic does not count as a key here, because it only chooses the partition.
  if (target.key.empty() && !has_keyed_rows(target)) {
    return Status::success();
  }
  bool has_union = false;
  const EmitMode mode = find_emit_mode(plan, plan.nodes.size() - 1, find_view_plan, has_union);
  if (mode == EmitMode::kEvents) {
    return Status::success();
  }
  if (mode == EmitMode::kMixed) {
    return Status(Code::kInvalidArgument,
                  str_format("table {}: the last row written for a key wins, but the branches of "
                             "this UNION ALL have no common order. Either all branches must emit "
                             "rows as events arrive, or all must use tumble or hop windows. To mix "
                             "them, give each branch its own INSERT and distinct keys",
                             target.name));
  }
  auto chain = compile_key(engine, target);
  RETURN_IF_ERROR(chain);
  kernel::PlanNode& node = plan.nodes.emplace_back();
  node.kind = kernel::PlanNode::Kind::kCheckUnique;
  node.is_ordered = has_union;
  node.text = "check of the key";
  node.inputs = {plan.nodes.size() - 2};
  node.sink_key = std::move(*chain);
  return Status::success();
}

}  // namespace quorate::stream
