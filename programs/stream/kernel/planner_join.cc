// SPDX-License-Identifier: Apache-2.0
// Joins and sessions: the clauses that run a query of their own while rows come.
#include <algorithm>

#include "programs/stream/kernel/planner.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::JoinType;

JoinType type_of_join(const duckdb::LogicalOperator& join) {
  return join.type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT
             ? JoinType::INNER
             : static_cast<const duckdb::LogicalJoin&>(join).join_type;
}

bool is_equality(const duckdb::JoinCondition& condition) {
  return condition.IsComparison() &&
         (condition.GetComparisonType() == duckdb::ExpressionType::COMPARE_EQUAL ||
          condition.GetComparisonType() == duckdb::ExpressionType::COMPARE_NOT_DISTINCT_FROM);
}

}  // namespace

std::optional<Planner::Flow> Planner::join(duckdb::LogicalOperator& clause) {
  const std::vector<Flow*> inputs = flows_below(clause);
  if (inputs.size() == 1) {
    const size_t side = flows_.contains(clause.children[0].get()) ? 0 : 1;
    return is_linear(clause, side) ? std::optional(lookup(clause, text_of_join(clause)))
                                   : std::nullopt;
  }
  if (inputs[0]->is_updating() || inputs[1]->is_updating()) {
    return std::nullopt;
  }
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN) {
    return as_of_join(clause.Cast<duckdb::LogicalComparisonJoin>());
  }
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    auto& join = clause.Cast<duckdb::LogicalComparisonJoin>();
    if (const auto interval = interval_of(join)) {
      return interval_join(join, *interval);
    }
  }
  if (type_of_join(clause) != JoinType::INNER) {
    return std::nullopt;  // it would have to take a row back
  }
  Node node = join_node(draft_of(clause), names_of(clause), text_of_join(clause));
  node.windows = {event_time_in(*inputs[0]), event_time_in(*inputs[1])};
  Flow flow{nodes_.size(), clause.GetColumnBindings(), clause.types};
  nodes_.push_back(std::move(node));
  forget_times(flow);
  return flow;
}

Planner::Flow Planner::lookup(duckdb::LogicalOperator& clause, const std::string& text) {
  Draft draft = draft_of(clause);
  Flow flow{nodes_.size(), clause.GetColumnBindings(), clause.types};
  flow = draft.inputs[0].is_updating() ? as_updating(flow) : flow;
  nodes_.push_back(join_node(std::move(draft), names_of(flow), text));
  nodes_.back().kind = Node::Kind::kLookup;
  if (!flow.is_updating() && clause.type != duckdb::LogicalOperatorType::LOGICAL_UNNEST) {
    auto in_order = lookup_in_order(clause);
    nodes_.back().in_order = std::move(in_order);
  }
  return flow;
}

// DuckDB may give the rows of a join in the order of the fixed table.
std::shared_ptr<Query> Planner::lookup_in_order(duckdb::LogicalOperator& clause) {
  Flow& input = *flows_below(clause)[0];
  const Flow before = input;
  input.add(own_column(1), duckdb::LogicalType::BIGINT);
  Draft draft = draft_of(clause);
  duckdb::vector<duckdb::BoundOrderByNode> orders;
  orders.emplace_back(duckdb::OrderType::ASCENDING, duckdb::OrderByNullType::NULLS_LAST,
                      std::move(names_of(input).back()));
  input = before;
  auto order = duckdb::make_uniq<duckdb::LogicalOrder>(std::move(orders));
  order->children.push_back(std::move(draft.plan));
  draft.plan = std::move(order);
  return query_of(std::move(draft), names_of(clause));
}

Node Planner::join_node(Draft draft, Expressions columns, const std::string& text) {
  Node node;
  node.kind = Node::Kind::kJoin;
  node.text = text;
  for (const Flow& input : draft.inputs) {
    node.inputs.push_back(input.node);
  }
  node.query = query_of(std::move(draft), std::move(columns));
  return node;
}

// A left row is given before time passes it here, so its time stays an event time.
std::optional<Planner::Flow> Planner::as_of_join(duckdb::LogicalComparisonJoin& join) {
  const auto condition = std::find_if(join.conditions.begin(), join.conditions.end(),
                                      [this](const auto& one) { return matches_only_past(one); });
  if (condition == join.conditions.end() || !is_linear(join, 0)) {
    return std::nullopt;
  }
  Node node = join_node(draft_of(join), names_of(join), text_of_join(join));
  const std::vector<Flow*> inputs = flows_below(join);
  const auto left = condition->GetLHS().Cast<duckdb::BoundColumnRefExpression>().Binding();
  const auto right = condition->GetRHS().Cast<duckdb::BoundColumnRefExpression>().Binding();
  node.left_waits = true;
  node.windows = {event_time_at(left, *inputs[0]), event_time_at(right, *inputs[1])};
  if (node.windows[1].size > 0) {
    keep_newest(join, *inputs[1], node);
  }
  Flow flow{nodes_.size(), join.GetColumnBindings(), join.types};
  nodes_.push_back(std::move(node));
  const TimeColumn time = *times_.of(left);
  forget_times(flow);
  times_.set(left, time);
  return flow;
}

// Pairs are given at once. A row without a partner waits until none can come, in a node of its own.
Planner::Flow Planner::interval_join(duckdb::LogicalComparisonJoin& join,
                                     const Interval& interval) {
  const JoinType type = join.join_type;
  const bool pads[] = {type == JoinType::LEFT || type == JoinType::OUTER,
                       type == JoinType::RIGHT || type == JoinType::OUTER};
  std::vector<size_t> parts;
  const auto add_part = [&](JoinType part, bool is_swapped) {
    Node node = interval_node(join, interval, part, is_swapped);
    node.counts_late = parts.empty();
    parts.push_back(nodes_.size());
    nodes_.push_back(std::move(node));
  };
  add_part(pads[0] || pads[1] ? JoinType::INNER : type, false);
  for (const size_t side : {0, 1}) {
    if (pads[side]) {
      add_part(JoinType::ANTI, side == 1);
    }
  }
  const Flow flow{parts.size() == 1 ? parts[0] : add_union(parts), join.GetColumnBindings(),
                  join.types};
  const TimeColumn times[] = {*times_.of(interval.columns[0]), *times_.of(interval.columns[1])};
  forget_times(flow);
  if (!pads[1]) {
    times_.set(interval.columns[0], times[0]);
  }
  if (type == JoinType::INNER || type == JoinType::RIGHT) {
    times_.set(interval.columns[1], times[1]);
  }
  return flow;
}

Node Planner::interval_node(duckdb::LogicalComparisonJoin& join, Interval interval, JoinType type,
                            bool is_swapped) {
  Draft draft = draft_of(join);
  auto& copy = draft.plan->Cast<duckdb::LogicalComparisonJoin>();
  copy.join_type = type;
  if (is_swapped) {
    std::swap(copy.children[0], copy.children[1]);
    std::swap(draft.inputs[0], draft.inputs[1]);
    std::swap(draft.scans[0], draft.scans[1]);
    for (duckdb::JoinCondition& condition : copy.conditions) {
      if (condition.IsComparison()) {
        condition.Swap();
      }
    }
    interval = {{interval.columns[1], interval.columns[0]}, -interval.upper, -interval.lower};
  }
  Expressions columns = names_of(join);
  const auto& present = draft.inputs[0].columns;
  const auto bindings = join.GetColumnBindings();
  for (size_t i = 0; type == JoinType::ANTI && i < columns.size(); ++i) {
    if (std::find(present.begin(), present.end(), bindings[i]) == present.end()) {
      columns[i] = constant(duckdb::Value(join.types[i]));
    }
  }
  std::vector<Window> windows = {event_time_at(interval.columns[0], draft.inputs[0]),
                                 event_time_at(interval.columns[1], draft.inputs[1])};
  const std::string text = text_of_join(copy);
  Node node = join_node(std::move(draft), std::move(columns), text);
  node.is_interval = true;
  node.left_waits = type != JoinType::INNER;
  node.delay = std::max<Time>({interval.upper, node.left_waits ? 0 : -interval.lower, 0});
  windows[0].size = std::max<Time>(interval.upper, 1);
  windows[1].size = std::max<Time>((node.left_waits ? node.delay : 0) - interval.lower, 1);
  node.windows = std::move(windows);
  return node;
}

std::optional<Planner::Interval> Planner::interval_of(
    const duckdb::LogicalComparisonJoin& join) const {
  using Type = duckdb::ExpressionType;
  if (!is_null_safe(join)) {
    return std::nullopt;
  }
  std::vector<Interval> found;  // for each pair of event times
  for (const duckdb::JoinCondition& condition : join.conditions) {
    const auto left = condition.IsComparison() ? shift_of(condition.GetLHS()) : std::nullopt;
    const auto right = left ? shift_of(condition.GetRHS()) : std::nullopt;
    if (!right || !times_.is_event_time(left->column) || !times_.is_event_time(right->column)) {
      continue;
    }
    const std::array columns = {left->column, right->column};
    auto known = std::find_if(found.begin(), found.end(),
                              [&](const Interval& one) { return one.columns == columns; });
    known = known == found.end() ? found.insert(known, Interval{columns}) : known;
    const Type type = condition.GetComparisonType();
    if (is_equality(condition) || type == Type::COMPARE_LESSTHAN ||
        type == Type::COMPARE_LESSTHANOREQUALTO) {
      known->lower = std::max(known->lower, left->length - right->length);
    }
    if (is_equality(condition) || type == Type::COMPARE_GREATERTHAN ||
        type == Type::COMPARE_GREATERTHANOREQUALTO) {
      known->upper = std::min(known->upper, left->length - right->length);
    }
    if (known->lower != kBeginOfTime && known->upper != kEndOfTime) {
      return *known;
    }
  }
  return std::nullopt;
}

bool Planner::is_linear(const duckdb::LogicalOperator& join, size_t side) {
  const JoinType type = type_of_join(join);
  if (side == 1) {
    return join.type != duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN &&
           (type == JoinType::INNER || type == JoinType::RIGHT);
  }
  return type == JoinType::INNER || type == JoinType::LEFT || type == JoinType::SEMI ||
         type == JoinType::ANTI || type == JoinType::MARK || type == JoinType::SINGLE;
}

std::array<Planner::Expressions, 2> Planner::keys_of_join(const duckdb::LogicalOperator& join) {
  std::array<Expressions, 2> keys;
  if (join.type != duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN ||
      !is_null_safe(join.Cast<duckdb::LogicalComparisonJoin>())) {
    return keys;
  }
  for (const auto& condition : join.Cast<duckdb::LogicalComparisonJoin>().conditions) {
    if (is_equality(condition)) {
      keys[0].push_back(condition.GetLHS().Copy());
      keys[1].push_back(condition.GetRHS().Copy());
    }
  }
  return keys;
}

std::string Planner::text_of_join(const duckdb::LogicalOperator& join) {
  std::string text = "join";
  for (const auto& [name, value] : join.ParamsToString()) {
    text += " " + duckdb::StringUtil::Replace(value, "\n", " and ");
  }
  return text;
}

// True if all right rows that fulfil the condition are there when time has passed the left row.
bool Planner::matches_only_past(const duckdb::JoinCondition& condition) const {
  using Type = duckdb::ExpressionType;
  if (!condition.IsComparison() ||
      (condition.GetComparisonType() != Type::COMPARE_GREATERTHAN &&
       condition.GetComparisonType() != Type::COMPARE_GREATERTHANOREQUALTO)) {
    return false;
  }
  const auto left = times_.of_column(condition.GetLHS());
  const auto right = times_.of_column(condition.GetRHS());
  return left && right && left->kind == TimeColumn::Kind::kEvent &&
         (right->kind == TimeColumn::Kind::kEvent ||
          (right->kind == TimeColumn::Kind::kEnd && !right->names_session()));
}

Window Planner::event_time_in(const Flow& input) const {
  const auto found = std::find_if(input.columns.begin(), input.columns.end(),
                                  [this](const auto& one) { return times_.is_event_time(one); });
  return found == input.columns.end() ? Window() : event_time_at(*found, input);
}

Window Planner::event_time_at(const duckdb::ColumnBinding& column, Flow input) const {
  return {.size = times_.is_event_time(column) ? times_.of(column)->size : 0,
          .column = input.add(column, duckdb::LogicalType::TIMESTAMP)};
}

// The newest right row of a key stays valid, however old it is. If the join has other conditions
// than keys and the event time, any row may be the valid one, so that all are kept.
void Planner::keep_newest(const duckdb::LogicalComparisonJoin& join, const Flow& right,
                          Node& node) const {
  Expressions columns = columns_of(right);
  std::string keys;
  for (const duckdb::JoinCondition& condition : join.conditions) {
    if (is_equality(condition)) {
      keys += (keys.empty() ? "PARTITION BY c" : ", c") + std::to_string(columns.size());
      columns.push_back(resolve(condition.GetRHS(), right));
    } else if (!matches_only_past(condition) ||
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
