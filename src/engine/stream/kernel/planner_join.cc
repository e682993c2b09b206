// SPDX-License-Identifier: Apache-2.0
// Joins and sessions: the clauses that run a query of their own while rows come.
#include <algorithm>

#include "engine/stream/kernel/planner.h"

namespace quorate::stream::kernel {

std::optional<Planner::Flow> Planner::join(duckdb::LogicalOperator& clause,
                                           std::vector<std::optional<Flow>>& inputs) {
  const auto& join = clause.Cast<duckdb::LogicalComparisonJoin>();
  if (!can_join(join, inputs)) {
    return std::nullopt;
  }
  const bool lookup = !inputs[0] || !inputs[1];
  auto copy = duckdb::make_uniq<duckdb::LogicalComparisonJoin>(join.join_type, clause.type);
  for (const auto& condition : join.conditions) {
    copy->conditions.push_back(condition.Copy());
  }
  copy->left_projection_map = join.left_projection_map;
  copy->right_projection_map = join.right_projection_map;

  Node node;
  node.kind = lookup ? Node::Kind::kLookup : Node::Kind::kJoin;
  node.is_as_of = clause.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN && !lookup;
  duckdb::ColumnBindingReplacer replacer;
  auto body = std::make_unique<Query::Body>(Query::Body{connection_, nullptr, {}});
  for (size_t side = 0; side < inputs.size(); ++side) {
    if (!inputs[side]) {
      refuse_sessions(*clause.children[side]);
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
    node.windows.push_back(event_time_in(input));
  }
  if (node.is_as_of && node.windows[1].size > 0) {
    keep_newest(join, *inputs[1], node);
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

bool Planner::can_join(const duckdb::LogicalComparisonJoin& join,
                       const std::vector<std::optional<Flow>>& inputs) const {
  for (size_t side = 0; side < inputs.size(); ++side) {
    if (!inputs[side] && !is_fixed(*join.children[side], {}, false)) {
      return false;
    }
  }
  const bool is_inner = join.join_type == duckdb::JoinType::INNER;
  const bool is_left = join.join_type == duckdb::JoinType::LEFT;
  const bool is_as_of = join.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN;
  if (times_.joins_by_window(join) || !(is_inner || is_left)) {
    return false;
  }
  if (!inputs[1]) {
    return true;  // the right side is complete
  }
  if (!is_as_of) {
    return is_inner;  // a LEFT JOIN would have to take a row back
  }
  return inputs[0] && std::any_of(join.conditions.begin(), join.conditions.end(),
                                  [this](const auto& condition) { return looks_back(condition); });
}

bool Planner::is_fixed(const duckdb::LogicalOperator& clause, std::vector<duckdb::TableIndex> ctes,
                       bool is_correlated) const {
  using enum duckdb::LogicalOperatorType;
  const auto has = [](const std::vector<duckdb::TableIndex>& all, duckdb::TableIndex one) {
    return std::find(all.begin(), all.end(), one) != all.end();
  };
  switch (clause.type) {
    case LOGICAL_CHUNK_GET:
      return !has(scan_indexes_, clause.Cast<duckdb::LogicalColumnDataGet>().table_index);
    case LOGICAL_CTE_REF: return has(ctes, clause.Cast<duckdb::LogicalCTERef>().cte_index);
    case LOGICAL_DELIM_GET: return is_correlated;
    case LOGICAL_MATERIALIZED_CTE:
    case LOGICAL_RECURSIVE_CTE:
      ctes.push_back(static_cast<const duckdb::LogicalCTE&>(clause).table_index);
      break;
    default: break;
  }
  for (size_t i = 0; i < clause.children.size(); ++i) {
    const bool is_subquery = clause.type == LOGICAL_DELIM_JOIN && i == 1;
    if (!is_fixed(*clause.children[i], ctes, is_correlated || is_subquery)) {
      return false;
    }
  }
  return true;
}

// True if all right rows that fulfil the condition are there when time has passed the left row.
bool Planner::looks_back(const duckdb::JoinCondition& condition) const {
  using Type = duckdb::ExpressionType;
  if (!condition.IsComparison() ||
      (condition.GetComparisonType() != Type::COMPARE_GREATERTHAN &&
       condition.GetComparisonType() != Type::COMPARE_GREATERTHANOREQUALTO)) {
    return false;
  }
  const auto left = times_.of(condition.GetLHS());
  const auto right = times_.of(condition.GetRHS());
  return left && right && left->kind == TimeColumn::Kind::kEvent &&
         (right->kind == TimeColumn::Kind::kEvent ||
          (right->kind == TimeColumn::Kind::kEnd && !right->names_session()));
}

Window Planner::event_time_in(const Flow& input) const {
  for (size_t i = 0; i < input.columns.size(); ++i) {
    const auto time = times_.of(input.columns[i]);
    if (time && time->kind == TimeColumn::Kind::kEvent) {
      return {.size = time->size, .column = i, .is_whole = true};
    }
  }
  return {};
}

// The newest right row of a key stays valid, however old it is. If the join has other conditions
// than keys and the event time, any row may be the valid one, so that all are kept.
void Planner::keep_newest(const duckdb::LogicalComparisonJoin& join, const Flow& right,
                          Node& node) const {
  using Type = duckdb::ExpressionType;
  Expressions columns = columns_of(right);
  std::string keys;
  for (const duckdb::JoinCondition& condition : join.conditions) {
    const Type type = condition.IsComparison() ? condition.GetComparisonType() : Type::INVALID;
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_NOT_DISTINCT_FROM) {
      keys += (keys.empty() ? "PARTITION BY c" : ", c") + std::to_string(columns.size());
      columns.push_back(resolve(condition.GetRHS(), right));
    } else if (!looks_back(condition) ||
               times_.of(condition.GetRHS())->kind != TimeColumn::Kind::kEvent) {
      node.windows[1].size = 0;
      return;
    }
  }
  duckdb::vector<duckdb::LogicalType> types;
  std::string names;
  for (const auto& column : columns) {
    if (types.size() < right.types.size()) {
      names += (names.empty() ? "c" : ", c") + std::to_string(types.size());
    }
    types.push_back(column->GetReturnType());
  }
  // The subquery keeps the columns of the input in their order.
  node.newest = make_query_(
      types, "SELECT " + names + " FROM (SELECT * FROM edge) QUALIFY row_number() OVER (" + keys +
                 " ORDER BY c" + std::to_string(node.windows[1].column) + " DESC NULLS LAST) = 1");
  node.map = std::make_shared<Map>(
      std::make_unique<Map::Body>(context_, Expressions(), std::move(columns)));
}

// Rows of one key of which each is at most the gap after the one before are a session.
size_t Planner::add_session(const Session& session, Flow& input) {
  const auto time = times_.of(session.time);
  if (!time || time->kind != TimeColumn::Kind::kEvent) {
    throw duckdb::BinderException(
        "a session goes by the event time of its source: the column that the option watermark of "
        "its CREATE TABLE names");
  }
  expand(input);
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
