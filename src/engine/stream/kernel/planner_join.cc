// SPDX-License-Identifier: Apache-2.0
// Joins and sessions: the clauses that run a query of their own while rows come.
#include <algorithm>

#include "engine/stream/kernel/planner.h"

namespace quorate::stream::kernel {
namespace {

// Only these give a row for good when it is found: for another kind a later row may take it back.
bool is_final(const duckdb::LogicalComparisonJoin& join, bool left_is_table) {
  if (join.join_type == duckdb::JoinType::INNER) {
    return true;
  }
  const bool right_is_complete = join.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN;
  return join.join_type == duckdb::JoinType::LEFT && right_is_complete && !left_is_table;
}

}  // namespace

std::optional<Planner::Flow> Planner::join(duckdb::LogicalOperator& clause,
                                           std::vector<std::optional<Flow>>& inputs) {
  const auto& join = clause.Cast<duckdb::LogicalComparisonJoin>();
  const bool lookup = !inputs[0] || !inputs[1];
  const bool as_of = clause.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN;
  const bool outer_lookup =
      lookup && join.join_type == duckdb::JoinType::LEFT && inputs[0].has_value();
  if (times_.joins_by_window(join) || !(is_final(join, !inputs[0]) || outer_lookup) ||
      (lookup && as_of && !inputs[0])) {
    return std::nullopt;
  }
  auto copy = duckdb::make_uniq<duckdb::LogicalComparisonJoin>(join.join_type, clause.type);
  for (const auto& condition : join.conditions) {
    copy->conditions.push_back(condition.Copy());
  }
  copy->left_projection_map = join.left_projection_map;
  copy->right_projection_map = join.right_projection_map;

  Node node;
  node.kind = lookup ? Node::Kind::kLookup : Node::Kind::kJoin;
  node.is_as_of = as_of && !lookup;
  duckdb::ColumnBindingReplacer replacer;
  auto body = std::make_unique<Query::Body>(Query::Body{connection_, nullptr, {}});
  for (size_t side = 0; side < inputs.size(); ++side) {
    if (!inputs[side]) {
      connection_.context->RunFunctionInTransaction(
          [&] { copy->children.push_back(clause.children[side]->Copy(context_)); });
      continue;
    }
    Flow& input = *inputs[side];
    expand(input);
    const duckdb::TableIndex index(2'000'000 + side);
    auto scan = make_scan(index, input.types);
    replacer.AddReplacements(input.columns, scan->GetColumnBindings());
    copy->children.push_back(std::move(scan));
    body->inputs.emplace_back(index, input.types);
    node.inputs.push_back(input.node);
    Window window;
    for (size_t i = 0; i < input.columns.size(); ++i) {
      const auto time = times_.of(input.columns[i]);
      if (time && time->kind == TimeColumn::Kind::kEvent) {
        window.column = i;
        window.size = time->size;
        window.is_whole = true;
      }
    }
    node.windows.push_back(window);
  }
  if (node.is_as_of && !node.windows[0].is_whole) {
    return std::nullopt;  // nothing says when a left row may be joined
  }
  replacer.VisitOperator(*copy);
  copy->ResolveOperatorTypes();
  body->plan = std::move(copy);
  node.query = std::make_shared<Query>(std::move(body));
  node.text = "join";
  for (const auto& [name, value] : join.ParamsToString()) {
    node.text += " " + duckdb::StringUtil::Replace(value, "\n", " and ");
  }

  Flow flow{nodes_.size(), clause.GetColumnBindings(), clause.types};
  nodes_.push_back(std::move(node));
  for (const auto& column : flow.columns) {
    if (times_.of(column) && !lookup) {
      times_.set(column, {TimeColumn::Kind::kLater, 0, 0});
    }
  }
  return flow;
}

// Rows of one key of which each is at most the gap after the one before are a session.
size_t Planner::add_session(const Session& session, Flow& input) {
  const auto time = times_.of(session.time);
  if (!time || time->kind != TimeColumn::Kind::kEvent) {
    throw duckdb::BinderException(
        "a session goes by the event time of its source: the column that the option watermark of "
        "its CREATE TABLE names");
  }
  Expressions columns = columns_of(input);
  columns.push_back(resolve(session.time, input));
  columns.push_back(resolve(session.key, input));
  duckdb::vector<duckdb::LogicalType> types;
  for (const auto& column : columns) {
    types.push_back(column->GetReturnType());
  }
  const std::string at = "c" + std::to_string(types.size() - 2);
  const std::string key = "c" + std::to_string(types.size() - 1);
  const std::string gap = "to_microseconds(" + std::to_string(session.gap) + ")";
  const std::string by_time = " OVER (PARTITION BY " + key + " ORDER BY " + at;

  Node node;
  node.kind = Node::Kind::kSession;
  node.text =
      "sessions with gaps of up to " + duckdb::Value::INTERVAL(0, 0, session.gap).ToString();
  node.windows = {{session.gap, session.gap, types.size() - 2, 0, false}};
  node.query = make_query_(
      types, "SELECT * EXCLUDE (fresh, number), min(" + at + ") OVER one, max(" + at +
                 ") OVER one + " + gap + " FROM (SELECT *, sum(fresh)" + by_time +
                 " RANGE UNBOUNDED PRECEDING) AS number FROM (SELECT *, CASE WHEN " + at +
                 " - lag(" + at + ")" + by_time + ") <= " + gap +
                 " THEN 0 ELSE 1 END AS fresh FROM edge)) WINDOW one AS (PARTITION BY " + key +
                 ", number)");
  const size_t begin = types.size();
  node.inputs = {map(input.node, {}, std::move(columns), "time and key")};
  const std::string signature = "session " + std::to_string(node.inputs[0]) + node.text;
  input.node = add(std::move(node), signature);
  return begin;
}

}  // namespace quorate::stream::kernel
