// SPDX-License-Identifier: Apache-2.0
// The part of Planner that handles joins, sessions, and the operators that process rows in
// micro-batches called rounds (operators/mini_batch.h).
//
// Most of these operators store their rows by the hash of a key. In each round, they let DuckDB
// rerun the original SQL clause over the rows of the keys that have changed. That is correct if
// rows with different keys do not affect each other, so the planner only has to find such a key for
// each clause. With an empty key, the clause is rerun over all rows.
#include <duckdb/function/function_binder.hpp>
#include <duckdb/planner/expression_binder.hpp>

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/planner.h"
#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {

// The first part of this file plans joins and session windows. Their operators run a DuckDB query
// repeatedly as rows arrive.
namespace {

using duckdb::JoinType;

bool is_column(const duckdb::Expression& expression, const duckdb::ColumnBinding& column) {
  return expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF &&
         expression.Cast<duckdb::BoundColumnRefExpression>().Binding() == column;
}

// If the condition is an equality on a PRIMARY KEY column, returns that column's index in the scan.
// A cast between integer types is allowed, because different keys stay different under it.
std::optional<size_t> key_column(const duckdb::JoinCondition& condition, duckdb::LogicalGet& scan,
                                 const ConnectorTable& table) {
  if (!is_equality(condition)) {
    return std::nullopt;
  }
  const duckdb::Expression* value = &condition.GetRHS();
  if (duckdb::BoundCastExpression::IsCast(*value) && value->GetReturnType().IsIntegral()) {
    const auto& child =
        duckdb::BoundCastExpression::Child(value->Cast<duckdb::BoundFunctionExpression>());
    if (child.GetReturnType().IsIntegral()) {
      value = &child;
    }
  }
  const auto columns = scan.GetColumnBindings();
  for (size_t i = 0; i < columns.size(); ++i) {
    const std::string& name = table.columns[scan.GetColumnIndex(columns[i]).GetPrimaryIndex()].name;
    if (is_column(*value, columns[i]) && std::ranges::count(table.key, name) > 0) {
      return i;
    }
  }
  return std::nullopt;
}

// Returns true if the clause has a bounded number of rows, as a scalar subquery does.
bool has_bounded_rows(const duckdb::LogicalOperator& op) {
  using enum duckdb::LogicalOperatorType;
  switch (op.type) {
    case LOGICAL_PROJECTION:
    case LOGICAL_FILTER: return has_bounded_rows(*op.children[0]);
    case LOGICAL_AGGREGATE_AND_GROUP_BY: return op.Cast<duckdb::LogicalAggregate>().groups.empty();
    default: return op.type == LOGICAL_LIMIT;
  }
}

bool needs_nested_loop(const duckdb::LogicalOperator& join) {
  const bool has_equality =
      join.type == duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN &&
      std::ranges::any_of(join.Cast<duckdb::LogicalComparisonJoin>().conditions, is_equality);
  return !has_equality && !has_bounded_rows(*join.children[0]) &&
         !has_bounded_rows(*join.children[1]);
}

std::string partition_by_sql(const std::set<size_t>& keys) {
  std::string text;
  for (const size_t column : keys) {
    text += (text.empty() ? "PARTITION BY c" : ", c") + std::to_string(column);
  }
  return text;
}

// Returns SQL that turns a table's changes into row versions, each with the time from which it is
// valid. That time never decreases within a key, so the last version is always the current row. The
// rows of `from` have `column_count` columns followed by a row number. `extra_columns` is appended
// to the SELECT list.
//
// In an upsert stream, a deletion often has the same timestamp as the row that it deletes. That
// would mean that the row was never valid, so the query raises an error for such a deletion.
std::string versions_sql(const ConnectorTable& table, size_t column_count,
                         const std::set<size_t>& keys,
                         const std::string& from = "(SELECT * FROM edge)",
                         const std::string& extra_columns = "") {
  const auto name = [](size_t column) { return "c" + std::to_string(column); };
  const std::string time = name(column_count - 2);
  const std::string is_deletion = name(column_count - 1);
  const std::string partition_by = partition_by_sql(keys);
  std::string columns;
  for (size_t column = 0; column + 2 < column_count; ++column) {
    columns += name(column) + ", ";
  }
  const bool time_is_from_payload =
      table.options.contains("changes") && table.arrival_column != table.event_time &&
      std::ranges::count(table.computed_columns, table.event_time, &ComputedColumn::name) == 0;
  const std::string error =
      duckdb::Value(
          str_format("a change of {} has no timestamp of its own in the column {}, which a "
                     "temporal join needs. For a topic, declare that column AS (_timestamp)",
                     table.name, table.event_time))
          .ToSQLString();
  return str_format(
      "SELECT {}since, {}{} FROM (SELECT *, max({}) OVER w AS since, lag({}) OVER w AS earlier, {} "
      "AND lag({}, 1, true) OVER w AS is_void FROM {} WINDOW w AS ({} ORDER BY {})) WHERE CASE "
      "WHEN is_void THEN false WHEN {} IS NULL{} THEN error({}) ELSE true END QUALIFY row_number() "
      "OVER ({}, since ORDER BY {} DESC) = 1 ORDER BY {}",
      columns, is_deletion, extra_columns, time, time, is_deletion, is_deletion, from, partition_by,
      name(column_count), time,
      time_is_from_payload ? str_format(" OR {} AND {} <= earlier", is_deletion, time) : "", error,
      partition_by, name(column_count), name(column_count));
}

// Returns SQL that computes the start and end of each row version's validity period. Its input has
// the changes of each key in arrival order, with the hash of the key as an extra column.
std::string periods_sql(const ConnectorTable& table, size_t column_count,
                        const std::set<size_t>& keys) {
  const std::string is_deletion = "c" + std::to_string(column_count - 1);
  const std::string row_number_column = "c" + std::to_string(column_count);
  const std::string numbered = str_format(
      "(SELECT * RENAME ({} AS key_hash), row_number() OVER () AS {} FROM (SELECT * FROM edge))",
      row_number_column, row_number_column);
  return str_format(
      "SELECT * EXCLUDE ({}, key_hash), lead(since, 1, TIMESTAMP 'infinity') OVER ({} ORDER BY "
      "since), key_hash FROM ({}) QUALIFY NOT {}",
      is_deletion, partition_by_sql(keys),
      versions_sql(table, column_count, keys, numbered, ", key_hash"), is_deletion);
}

}  // namespace

JoinType type_of_join(const duckdb::LogicalOperator& join) {
  if (join.type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT) {
    return JoinType::INNER;
  }
  return static_cast<const duckdb::LogicalJoin&>(join).join_type;
}

bool is_equality(const duckdb::JoinCondition& condition) {
  return condition.IsComparison() &&
         (condition.GetComparisonType() == duckdb::ExpressionType::COMPARE_EQUAL ||
          condition.GetComparisonType() == duckdb::ExpressionType::COMPARE_NOT_DISTINCT_FROM);
}

std::optional<int64_t> nonnegative_constant(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT ||
      expression.GetReturnType() != duckdb::LogicalType::BIGINT) {
    return std::nullopt;
  }
  const duckdb::Value& value = expression.Cast<duckdb::BoundConstantExpression>().GetValue();
  if (value.IsNull() || value.GetValue<int64_t>() < 0) {
    return std::nullopt;
  }
  return value.GetValue<int64_t>();
}

std::optional<Planner::NodeOutput> Planner::plan_join(duckdb::LogicalOperator& op) {
  const std::vector<NodeOutput*> inputs = outputs_below(op);
  if (inputs.size() == 1) {
    const size_t side = outputs_.contains(op.children[0].get()) ? 0 : 1;
    if (!is_linear(op, side)) {
      return std::nullopt;
    }
    return plan_lookup(op, describe_join(op));
  }
  if (inputs[0]->is_updating() || inputs[1]->is_updating()) {
    return std::nullopt;
  }
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN) {
    return plan_as_of_join(op.Cast<duckdb::LogicalComparisonJoin>());
  }
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    auto& join = op.Cast<duckdb::LogicalComparisonJoin>();
    if (const auto interval = interval_of(join)) {
      return plan_interval_join(join, *interval);
    }
  }
  if (type_of_join(op) != JoinType::INNER) {
    // An outer join emits unmatched rows and must retract them when a match arrives. This operator
    // cannot retract rows, so the caller falls back to plan_updating_join().
    return std::nullopt;
  }
  PlanNode node = make_join_node(draft_query(op), bindings_of(op), describe_join(op));
  node.windows = {find_event_time_spec(*inputs[0]), find_event_time_spec(*inputs[1])};
  node.is_nested_loop = needs_nested_loop(op);
  node.step.definition = describe_join_keys(op);
  NodeOutput output{nodes_.size(), op.GetColumnBindings(), op.types};
  nodes_.push_back(std::move(node));
  clear_time_columns(output);
  return output;
}

Planner::NodeOutput Planner::plan_lookup(duckdb::LogicalOperator& op, const std::string& text) {
  QueryDraft draft = draft_query(op);
  NodeOutput output{nodes_.size(), op.GetColumnBindings(), op.types};
  if (draft.inputs[0].is_updating()) {
    output = as_updating(output);
  }
  nodes_.push_back(make_join_node(std::move(draft), bindings_of(output), text));
  nodes_.back().kind = PlanNode::Kind::kLookup;
  nodes_.back().is_volatile = is_volatile(op);
  if (output.is_updating()) {
    nodes_.back().step.fixed_rows_query = describer_.fixed_rows_query(unplanned_clauses(op));
  }
  if (!output.is_updating() && op.type != duckdb::LogicalOperatorType::LOGICAL_UNNEST) {
    auto ordered_query = ordered_lookup_query(op);
    nodes_.back().ordered_query = std::move(ordered_query);
  }
  return output;
}

// A lookup joins a stream with a table. Returns a variant of its query that keeps the order of the
// stream's rows, by sorting on an extra column with the row number. Otherwise DuckDB may return
// them in the other table's order.
std::shared_ptr<WindowQuery> Planner::ordered_lookup_query(duckdb::LogicalOperator& op) {
  NodeOutput& input = *outputs_below(op)[0];
  const NodeOutput original_input = input;
  input.find_or_add_column(synthetic_column(1), duckdb::LogicalType::BIGINT);
  QueryDraft draft = draft_query(op);
  duckdb::vector<duckdb::BoundOrderByNode> orders;
  orders.emplace_back(duckdb::OrderType::ASCENDING, duckdb::OrderByNullType::NULLS_LAST,
                      std::move(bindings_of(input).back()));
  input = original_input;
  auto order = duckdb::make_uniq<duckdb::LogicalOrder>(std::move(orders));
  order->children.push_back(std::move(draft.plan));
  draft.plan = std::move(order);
  return compile_query(std::move(draft), bindings_of(op));
}

PlanNode Planner::make_join_node(QueryDraft draft, Expressions columns, const std::string& text) {
  PlanNode node;
  node.kind = PlanNode::Kind::kJoin;
  node.text = text;
  for (const NodeOutput& input : draft.inputs) {
    node.inputs.push_back(input.node);
    node.step.inputs.push_back(describer_.columns_of(input.columns, input.types));
  }
  node.query = compile_query(std::move(draft), std::move(columns));
  return node;
}

// Plans an ASOF JOIN of two streams. The join's output watermark never passes a left row that has
// not been emitted yet. So later operators can still use the left time column as their event time.
std::optional<Planner::NodeOutput> Planner::plan_as_of_join(duckdb::LogicalComparisonJoin& join) {
  const auto condition = std::ranges::find_if(
      join.conditions, [this](const auto& candidate) { return matches_only_past(candidate); });
  if (condition == join.conditions.end() || !is_linear(join, 0)) {
    return std::nullopt;
  }
  const ConnectorTable* const table = versioned_table(join);
  const auto left = condition->GetLHS().Cast<duckdb::BoundColumnRefExpression>().Binding();
  const auto right = table ? version_time()
                           : condition->GetRHS().Cast<duckdb::BoundColumnRefExpression>().Binding();
  PlanNode node = table ? make_temporal_join_node(join, *table)
                        : make_join_node(draft_query(join), bindings_of(join), describe_join(join));
  const std::vector<NodeOutput*> inputs = outputs_below(join);
  node.buffers_left = true;
  node.windows = {event_time_spec_for(left, *inputs[0]), event_time_spec_for(right, *inputs[1])};
  if (node.windows[1].size > 0) {
    set_newest_rows_query(join, *inputs[1], node);
  }
  NodeOutput output{nodes_.size(), join.GetColumnBindings(), join.types};
  nodes_.push_back(std::move(node));
  const TimeColumn time = *time_columns_.find(left);
  clear_time_columns(output);
  time_columns_.set(left, time);
  return output;
}

const ConnectorTable* Planner::versioned_table(const duckdb::LogicalOperator& join) const {
  if (join.type != duckdb::LogicalOperatorType::LOGICAL_ASOF_JOIN) {
    return nullptr;
  }
  const duckdb::LogicalOperator& right = *join.children[1];
  const bool is_filter = right.type == duckdb::LogicalOperatorType::LOGICAL_FILTER;
  const ConnectorTable* const table = stream_of(is_filter ? *right.children[0] : right, tables_);
  if (table && table->is_changelog && !table->is_view && !table->event_time.empty()) {
    return table;
  }
  return nullptr;
}

// Plans the right side of a temporal join. DuckDB pushes ON conditions that use only the right
// table down into a filter. If that filter dropped the current version of a row, the join would
// match an outdated version instead. The conditions are therefore moved back into the join.
void Planner::plan_versioned_inputs(duckdb::LogicalComparisonJoin& join) {
  auto& right = join.children[1];
  if (right->type == duckdb::LogicalOperatorType::LOGICAL_FILTER) {
    for (auto& condition : right->expressions) {
      join.conditions.emplace_back(std::move(condition));
    }
    right = duckdb::unique_ptr<duckdb::LogicalOperator>(std::move(right->children[0]));
  }
  outputs_[right.get()] = plan_source(right->Cast<duckdb::LogicalGet>(), true);
}

// Joins each left row with the version of the right row that was valid at the left row's time. The
// version is chosen by key and time alone. If that version is a deletion or fails another join
// condition, the left row has no match.
PlanNode Planner::make_temporal_join_node(duckdb::LogicalComparisonJoin& join,
                                          const ConnectorTable& table) {
  const std::string text =
      str_format("{} with the versions of {}", describe_join(join), table.name);
  const bool is_supported =
      !is_volatile(join) && (join.join_type == JoinType::INNER || join.join_type == JoinType::LEFT);
  const NodeOutput& changes = outputs_.at(join.children[1].get());
  Expressions column_refs = bindings_of(changes);
  auto match_condition = duckdb::BoundComparisonExpression::Create(
      duckdb::ExpressionType::COMPARE_EQUAL, std::move(column_refs.back()),
      constant(duckdb::Value(false)));
  std::set<size_t> keys;
  for (duckdb::JoinCondition& condition : std::exchange(join.conditions, {})) {
    if (const auto key =
            key_column(condition, join.children[1]->Cast<duckdb::LogicalGet>(), table)) {
      keys.insert(*key);
    } else if (matches_only_past(condition)) {
      condition.RightReference() = column_refs[column_refs.size() - 2]->Copy();
    } else {
      match_condition = duckdb::make_uniq<duckdb::BoundConjunctionExpression>(
          duckdb::ExpressionType::CONJUNCTION_AND, std::move(match_condition),
          duckdb::JoinCondition::CreateExpression(std::move(condition)));
      continue;
    }
    join.conditions.push_back(std::move(condition));
  }
  if (!is_supported || keys.size() < table.key.size()) {
    throw duckdb::BinderException(
        "a temporal join with %s must be an inner or left join whose condition is "
        "deterministic "
        "and has an equality for each column of the PRIMARY KEY",
        table.name);
  }
  QueryDraft draft = draft_query(join);
  Expressions columns = bindings_of(join);
  for (auto& column : columns) {
    const auto binding = column->Cast<duckdb::BoundColumnRefExpression>().Binding();
    if (join.join_type == JoinType::LEFT && std::ranges::count(changes.columns, binding) > 0) {
      auto null = constant(duckdb::Value(column->GetReturnType()));
      column = duckdb::make_uniq<duckdb::BoundCaseExpression>(match_condition->Copy(),
                                                              std::move(column), std::move(null));
    }
  }
  if (join.join_type == JoinType::INNER) {
    auto filter = duckdb::make_uniq<duckdb::LogicalFilter>(std::move(match_condition));
    filter->children.push_back(std::move(draft.plan));
    draft.plan = std::move(filter);
  }
  PlanNode node = make_join_node(std::move(draft), std::move(columns), text);
  auto types = changes.types;
  types.push_back(duckdb::LogicalType::BIGINT);
  node.versions_query = make_query_(types, versions_sql(table, changes.types.size(), keys));
  return node;
}

// Rewrites a temporal join (FOR SYSTEM_TIME AS OF) as an ordinary join, which matches the time of
// each left row against the validity periods of the right table's row versions. This is needed
// where an ASOF join does not work: if left rows can be retracted, or if several keys can match.
void Planner::rewrite_as_period_join(duckdb::LogicalComparisonJoin& join,
                                     const ConnectorTable& table) {
  auto& scan = join.children[1]->Cast<duckdb::LogicalGet>();
  duckdb::JoinCondition* time_condition = nullptr;
  std::set<size_t> keys;
  for (duckdb::JoinCondition& condition : join.conditions) {
    if (const auto key = key_column(condition, scan, table)) {
      keys.insert(*key);
    } else if (condition.IsComparison() && condition.GetRHS().GetAlias() == kSystemTimeAlias) {
      condition.RightReference()->SetAlias(duckdb::Identifier(table.event_time));
      time_condition = &condition;
    }
  }
  const bool is_left_updating =
      std::ranges::any_of(outputs_below(*join.children[0]), &NodeOutput::is_updating);
  if (time_condition == nullptr || (!is_left_updating && keys.size() == table.key.size()) ||
      time_condition->GetLHS().GetReturnType() != duckdb::LogicalType::TIMESTAMP ||
      (join.join_type != JoinType::INNER && join.join_type != JoinType::LEFT)) {
    return;
  }
  const NodeOutput versions = outputs_[&scan] = plan_validity_periods(scan, table);
  Expressions column_refs = bindings_of(versions);
  time_condition->RightReference() = std::move(column_refs.end()[-3]);
  duckdb::JoinCondition end_condition(time_condition->GetLHS().Copy(),
                                      std::move(column_refs.end()[-2]),
                                      duckdb::ExpressionType::COMPARE_LESSTHAN);
  join.conditions.insert(join.conditions.begin(), std::move(end_condition));
  join.type = duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN;
}

// Returns the row versions of a changelog table, each with the period in which it was valid.
// Deletions yield no row. The start and end of the period are the last two columns before the
// retraction flag.
Planner::NodeOutput Planner::plan_validity_periods(duckdb::LogicalGet& scan,
                                                   const ConnectorTable& table) {
  NodeOutput output = outputs_.at(&scan);
  const size_t column_count = output.types.size();
  std::set<size_t> keys;
  Expressions values;
  for (size_t i = 0; i + 2 < column_count; ++i) {
    if (i >= scan.types.size() ||
        std::ranges::count(
            table.key,
            table.columns[scan.GetColumnIndex(output.columns[i]).GetPrimaryIndex()].name) > 0) {
      keys.insert(i);
      values.push_back(std::move(bindings_of(output)[i]));
    }
  }
  PlanNode node;
  node.kind = PlanNode::Kind::kRecomputeByKey;
  node.text = "periods of the versions of " + table.name;
  node.is_updating = true;
  add_keyed_input(scan, values, node);
  disable_state_ttl(node, false);
  auto types = outputs_.at(&scan).types;
  node.query = make_query_(types, periods_sql(table, column_count, keys));
  output.columns.back() = version_end();
  output.types.back() = types[column_count - 1] = duckdb::LogicalType::TIMESTAMP;
  node.result_codec = codec_of(types);
  node.result_hash_column = column_count;
  nodes_.push_back(std::move(node));
  Expressions columns = columns_of(output);
  columns.push_back(reference(duckdb::LogicalType::BOOLEAN, column_count + 1));
  output.node = add_map(nodes_.size() - 1, {}, std::move(columns), "columns");
  clear_time_columns(output);
  return as_updating(output);
}

// Plans a join whose condition limits the distance between two event times. An inner join emits
// matching pairs immediately. For each side of an outer join, a separate anti join emits the
// unmatched rows once no match can arrive any more. The result is the union of these joins.
Planner::NodeOutput Planner::plan_interval_join(duckdb::LogicalComparisonJoin& join,
                                                const IntervalJoinBounds& interval) {
  const JoinType type = join.join_type;
  const bool pads_nulls[] = {type == JoinType::LEFT || type == JoinType::OUTER,
                             type == JoinType::RIGHT || type == JoinType::OUTER};
  std::vector<size_t> parts;
  const auto add_part = [&](JoinType part, bool is_swapped) {
    PlanNode node = make_interval_join_node(join, interval, part, is_swapped);
    node.counts_late_rows = parts.empty();
    parts.push_back(nodes_.size());
    nodes_.push_back(std::move(node));
  };
  add_part(pads_nulls[0] || pads_nulls[1] ? JoinType::INNER : type, false);
  for (const size_t side : {0, 1}) {
    if (pads_nulls[side]) {
      add_part(JoinType::ANTI, side == 1);
    }
  }
  const NodeOutput output{parts.size() == 1 ? parts[0] : add_union(parts), join.GetColumnBindings(),
                          join.types};
  const TimeColumn times[] = {*time_columns_.find(interval.columns[0]),
                              *time_columns_.find(interval.columns[1])};
  clear_time_columns(output);
  if (!pads_nulls[1]) {
    time_columns_.set(interval.columns[0], times[0]);
  }
  if (type == JoinType::INNER || type == JoinType::RIGHT) {
    time_columns_.set(interval.columns[1], times[1]);
  }
  return output;
}

PlanNode Planner::make_interval_join_node(duckdb::LogicalComparisonJoin& join,
                                          IntervalJoinBounds interval, JoinType type,
                                          bool is_swapped) {
  QueryDraft draft = draft_query(join);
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
  Expressions columns = bindings_of(join);
  const auto& input_columns = draft.inputs[0].columns;
  const auto bindings = join.GetColumnBindings();
  // An anti join emits the unmatched rows of an outer join, so the other side's columns are NULL.
  for (size_t i = 0; type == JoinType::ANTI && i < columns.size(); ++i) {
    if (!std::ranges::contains(input_columns, bindings[i])) {
      columns[i] = constant(duckdb::Value(join.types[i]));
    }
  }
  std::vector<WindowSpec> windows = {event_time_spec_for(interval.columns[0], draft.inputs[0]),
                                     event_time_spec_for(interval.columns[1], draft.inputs[1])};
  const std::string text = describe_join(copy);
  PlanNode node = make_join_node(std::move(draft), std::move(columns), text);
  node.is_interval_join = node.drops_late_rows = true;
  node.step.definition =
      str_format("{} within {} to {} µs, {}{}", describe_join_keys(join), interval.lower,
                 interval.upper, duckdb::JoinTypeToString(type), is_swapped ? " swapped" : "");
  node.buffers_left = type != JoinType::INNER;
  node.watermark_delay =
      std::max<Time>({interval.upper, node.buffers_left ? 0 : -interval.lower, 0});
  // Here `size` is how long each side keeps a row: as long as a match for it can still arrive. The
  // minimum is 1, because 0 means forever.
  windows[0].size = std::max<Time>(interval.upper, 1);
  windows[1].size =
      std::max<Time>((node.buffers_left ? node.watermark_delay : 0) - interval.lower, 1);
  node.windows = std::move(windows);
  return node;
}

std::optional<Planner::IntervalJoinBounds> Planner::interval_of(
    const duckdb::LogicalComparisonJoin& join) const {
  using Type = duckdb::ExpressionType;
  if (!is_null_safe(join)) {
    return std::nullopt;
  }
  std::vector<IntervalJoinBounds> found;  // the bounds found so far for each pair of time columns
  for (const duckdb::JoinCondition& condition : join.conditions) {
    const auto left =
        condition.IsComparison() ? as_shifted_column(condition.GetLHS()) : std::nullopt;
    const auto right = left ? as_shifted_column(condition.GetRHS()) : std::nullopt;
    if (!right || !time_columns_.is_event_time(left->column) ||
        !time_columns_.is_event_time(right->column)) {
      continue;
    }
    const std::array columns = {left->column, right->column};
    auto existing = std::ranges::find_if(
        found, [&](const IntervalJoinBounds& bounds) { return bounds.columns == columns; });
    if (existing == found.end()) {
      existing = found.insert(existing, IntervalJoinBounds{columns});
    }
    const Type type = condition.GetComparisonType();
    if (is_equality(condition) || type == Type::COMPARE_LESSTHAN ||
        type == Type::COMPARE_LESSTHANOREQUALTO) {
      existing->lower = std::max(existing->lower, left->offset - right->offset);
    }
    if (is_equality(condition) || type == Type::COMPARE_GREATERTHAN ||
        type == Type::COMPARE_GREATERTHANOREQUALTO) {
      existing->upper = std::min(existing->upper, left->offset - right->offset);
    }
    if (existing->lower != kBeginOfTime && existing->upper != kEndOfTime) {
      return *existing;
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

std::string Planner::describe_join(const duckdb::LogicalOperator& join) {
  std::string text = "join";
  for (const auto& [name, value] : join.ParamsToString()) {
    text += " " + duckdb::StringUtil::Replace(value, "\n", " and ");
  }
  return text;
}

std::string Planner::describe_join_keys(const duckdb::LogicalOperator& join) const {
  const auto [left, right] = keys_of_join(join);
  std::set<std::string> equalities;
  for (size_t i = 0; i < left.size(); ++i) {
    equalities.insert(describer_.text_of(*left[i]) + " = " + describer_.text_of(*right[i]));
  }
  std::string text = "join";
  for (const std::string& equality : equalities) {
    text += " on " + (kKeyBegin + equality + kKeyEnd);
  }
  return text;
}

// Returns true if the condition implies right.time <= left.time. Once the watermark has passed a
// left row, all right rows that can match it have then arrived.
bool Planner::matches_only_past(const duckdb::JoinCondition& condition) const {
  using Type = duckdb::ExpressionType;
  if (!condition.IsComparison() ||
      (condition.GetComparisonType() != Type::COMPARE_GREATERTHAN &&
       condition.GetComparisonType() != Type::COMPARE_GREATERTHANOREQUALTO)) {
    return false;
  }
  const auto left = time_columns_.find_column_ref(condition.GetLHS());
  const auto right = time_columns_.find_column_ref(condition.GetRHS());
  return left && right && left->kind == TimeColumn::Kind::kEventTime &&
         (right->kind == TimeColumn::Kind::kEventTime ||
          (right->kind == TimeColumn::Kind::kWindowEnd && !right->is_session_bound()));
}

WindowSpec Planner::find_event_time_spec(const NodeOutput& input) const {
  const auto found = std::ranges::find_if(
      input.columns, [this](const auto& binding) { return time_columns_.is_event_time(binding); });
  if (found == input.columns.end()) {
    return WindowSpec();
  }
  return event_time_spec_for(*found, input);
}

WindowSpec Planner::event_time_spec_for(const duckdb::ColumnBinding& column,
                                        NodeOutput input) const {
  return {.size = time_columns_.is_event_time(column) ? time_columns_.find(column)->size : 0,
          .column = input.find_or_add_column(column, duckdb::LogicalType::TIMESTAMP)};
}

// Builds the query that finds the newest right row of each key. An ASOF join discards right rows
// that are older than the option `keep`, but retains these newest rows, because future left rows
// can still match them. If the join has conditions besides keys and event time, older rows can
// match too, so this function turns discarding off.
void Planner::set_newest_rows_query(const duckdb::LogicalComparisonJoin& join,
                                    const NodeOutput& right, PlanNode& node) const {
  Expressions columns = columns_of(right);
  std::string partition_by;
  for (const duckdb::JoinCondition& condition : join.conditions) {
    if (is_equality(condition)) {
      partition_by +=
          (partition_by.empty() ? "PARTITION BY c" : ", c") + std::to_string(columns.size());
      columns.push_back(resolve(condition.GetRHS(), right));
    } else if (!matches_only_past(condition) ||
               time_columns_.find(condition.GetRHS())->kind != TimeColumn::Kind::kEventTime) {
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
  // The seemingly redundant (SELECT * FROM edge) makes DuckDB keep the input columns in their
  // original order.
  node.newest_rows_query = make_query_(
      types,
      str_format("SELECT {} FROM (SELECT * FROM edge) QUALIFY row_number() OVER ({} ORDER BY c{} "
                 "DESC NULLS LAST) = 1{}",
                 names, partition_by, node.windows[1].column,
                 node.versions_query ? str_format(" AND NOT c{}", right.types.size() - 1) : ""));
  node.map = std::make_shared<FilterProject>(
      std::make_unique<FilterProject::Body>(context_, Expressions(), std::move(columns)));
}

// Adds the node that finds sessions. A session is a sequence of rows with the same key, in which
// each row follows the previous one within the gap.
size_t Planner::add_session(const SessionWindowCall& session, NodeOutput& input) {
  const auto time = time_columns_.find(session.time);
  if (!time || time->kind != TimeColumn::Kind::kEventTime) {
    throw duckdb::BinderException(
        "a session must use the event time of its source, which is the column named in the table's "
        "option watermark");
  }
  expand_panes(input);
  Expressions columns = columns_of(input);
  columns.push_back(resolve(session.time, input));
  columns.push_back(resolve(session.key, input));
  duckdb::vector<duckdb::LogicalType> types;
  for (const auto& column : columns) {
    types.push_back(column->GetReturnType());
  }
  const std::string time_column = "c" + std::to_string(types.size() - 2);
  const std::string key = "c" + std::to_string(types.size() - 1);
  const std::string gap = "to_microseconds(" + std::to_string(session.gap) + ")";
  const std::string over_clause_prefix =
      str_format(" OVER (PARTITION BY {} ORDER BY {}", key, time_column);

  PlanNode node;
  node.kind = PlanNode::Kind::kSession;
  node.text =
      "sessions with gaps of up to " + duckdb::Value::INTERVAL(0, 0, session.gap).ToString();
  node.step.definition = str_format("{} by {}", node.text, describer_.key_text_of(session.key));
  node.step.inputs = {describer_.columns_of(input.columns, input.types)};
  node.step.inputs[0].push_back({"session time", types.end()[-2].ToString()});
  node.step.inputs[0].push_back({"session key", types.back().ToString()});
  node.windows = {{session.gap, session.gap, types.size() - 2, 0, false}};
  // The query marks the first row of each session with 1. The running sum of these marks is a row's
  // session number. A session lasts from its earliest row to its latest row plus the gap.
  node.query = make_query_(
      types, str_format("SELECT * EXCLUDE (fresh, number), min({}) OVER one, max({}) OVER one + {} "
                        "FROM (SELECT *, sum(fresh){} RANGE UNBOUNDED PRECEDING) AS number FROM "
                        "(SELECT *, CASE WHEN {} - lag({}){}) <= {} THEN 0 ELSE 1 END AS fresh "
                        "FROM edge)) WINDOW one AS (PARTITION BY {}, number)",
                        time_column, time_column, gap, over_clause_prefix, time_column, time_column,
                        over_clause_prefix, gap, key));
  const size_t session_start_column = types.size();
  node.inputs = {add_map(input.node, {}, std::move(columns), "time and key")};
  const std::string signature = str_format("session {}{}", node.inputs[0], node.text);
  input.node = add_node(std::move(node), signature);
  return session_start_column;
}

namespace {

using ClauseType = duckdb::LogicalOperatorType;
using ExpressionList = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;

duckdb::ColumnBinding hash_column(size_t side) { return synthetic_column(1 + side); }

const duckdb::BoundWindowExpression& as_window_call(
    const duckdb::unique_ptr<duckdb::Expression>& call) {
  return call->Cast<duckdb::BoundWindowExpression>();
}

ExpressionList copy_of(const ExpressionList& expressions) {
  ExpressionList copies;
  for (const auto& expression : expressions) {
    copies.push_back(expression->Copy());
  }
  return copies;
}

// Returns the PARTITION BY expressions that all window functions of the clause share.
ExpressionList common_partitions(const duckdb::LogicalOperator& op) {
  ExpressionList keys = copy_of(as_window_call(op.expressions[0]).Partitions());
  for (const auto& call : op.expressions) {
    const ExpressionList& partitions = as_window_call(call).Partitions();
    std::erase_if(keys, [&partitions](const auto& key) {
      return std::ranges::none_of(partitions, [&](const auto& item) { return item->Equals(*key); });
    });
  }
  return keys;
}

// Returns true if no key expression is volatile (like random()). A row's key is computed on arrival
// and again whenever the query reruns over the row, and must have the same value each time.
bool are_deterministic(const ExpressionList& keys) {
  return std::ranges::none_of(keys, [](const auto& key) { return key->IsVolatile(); });
}

ExpressionList common_groups(const duckdb::LogicalAggregate& aggregate) {
  ExpressionList keys;
  for (size_t i = 0; i < aggregate.groups.size(); ++i) {
    if (is_in_all_grouping_sets(aggregate, i)) {
      keys.push_back(aggregate.groups[i]->Copy());
    }
  }
  return keys;
}

// Counts and exact sums can be updated by adding or subtracting the changed rows. Returns the
// result columns of the aggregates if all are of this kind, and an empty list if not. Such an
// update reuses the stored GROUP BY key, so the key must not have a type in which equal values can
// differ, as 0.0 and -0.0 do.
std::vector<size_t> adjustable_sums(const duckdb::LogicalAggregate& aggregate) {
  const auto has_exact_equality = [](const auto& key) {
    const duckdb::PhysicalType type = key->GetReturnType().InternalType();
    return duckdb::TypeIsIntegral(type) || type == duckdb::PhysicalType::BOOL ||
           type == duckdb::PhysicalType::VARCHAR;
  };
  if (aggregate.grouping_sets.size() > 1 || !aggregate.grouping_functions.empty() ||
      is_volatile(aggregate) || !std::ranges::all_of(aggregate.groups, has_exact_equality)) {
    return {};
  }
  std::vector<size_t> columns;
  for (const auto& expression : aggregate.expressions) {
    const auto& call = expression->Cast<duckdb::BoundAggregateExpression>();
    const auto& name = call.Function().GetName();
    const duckdb::LogicalType& type = call.GetReturnType();
    const bool is_count =
        (name == "count" || name == "count_star") && type == duckdb::LogicalType::BIGINT;
    const bool is_sum = name == "sum" && type.InternalType() == duckdb::PhysicalType::INT128;
    if (call.IsDistinct() || type.HasAlias() || !(is_count || is_sum)) {
      return {};
    }
    columns.push_back(aggregate.groups.size() + columns.size());
  }
  return columns;
}

// Returns the upper bound that the condition imposes on the column, if any.
std::optional<int64_t> upper_bound_of(const duckdb::Expression& condition,
                                      const duckdb::ColumnBinding& column) {
  using Comparison = duckdb::BoundComparisonExpression;
  using Type = duckdb::ExpressionType;
  if (!Comparison::IsComparison(condition)) {
    return std::nullopt;
  }
  const auto& call = condition.Cast<duckdb::BoundFunctionExpression>();
  const Type type = condition.GetExpressionType();
  const bool is_upper = type == Type::COMPARE_EQUAL || type == Type::COMPARE_LESSTHAN ||
                        type == Type::COMPARE_LESSTHANOREQUALTO;
  if (is_upper && is_column(Comparison::Left(call), column)) {
    return nonnegative_constant(Comparison::Right(call));
  }
  return std::nullopt;
}

bool is_rank(const duckdb::Expression& call) {
  const duckdb::ExpressionType type = call.GetExpressionType();
  return (type == duckdb::ExpressionType::WINDOW_ROW_NUMBER ||
          type == duckdb::ExpressionType::WINDOW_RANK ||
          type == duckdb::ExpressionType::WINDOW_RANK_DENSE) &&
         call.Cast<duckdb::BoundWindowExpression>().ArgOrders().empty();
}

// Records in `retention` which earlier rows the frame of a window function needs. Returns false if
// the frame may include later rows.
bool retain_for_frame(const duckdb::BoundWindowExpression& call, RowRetention& retention) {
  using duckdb::WindowBoundary;
  const WindowBoundary end = call.WindowEnd();
  if (end != WindowBoundary::CURRENT_ROW_RANGE && end != WindowBoundary::CURRENT_ROW_ROWS &&
      end != WindowBoundary::EXPR_PRECEDING_RANGE &&
      (end != WindowBoundary::EXPR_PRECEDING_ROWS || !nonnegative_constant(*call.EndExpr()))) {
    return false;
  }
  const WindowBoundary start = call.WindowStart();
  const auto rows = start == WindowBoundary::EXPR_PRECEDING_ROWS
                        ? nonnegative_constant(*call.StartExpr())
                        : std::nullopt;
  const auto range = start == WindowBoundary::EXPR_PRECEDING_RANGE
                         ? as_shifted_column(*call.StartExpr())
                         : std::nullopt;
  if (rows) {
    retention.newest_rows = std::max(retention.newest_rows, static_cast<size_t>(*rows));
  } else if (range) {
    retention.age_max = std::max(retention.age_max, -range->offset);
  } else if (start != WindowBoundary::CURRENT_ROW_RANGE &&
             start != WindowBoundary::CURRENT_ROW_ROWS) {
    retention.keeps_all = true;
  }
  return true;
}

// Records in `retention` which earlier rows a window function of any kind needs. Returns false if
// the function may need later rows, as lead() does.
bool retain_for_call(const duckdb::BoundWindowExpression& call, RowRetention& retention) {
  using Type = duckdb::ExpressionType;
  switch (call.GetExpressionType()) {
    case Type::WINDOW_AGGREGATE:
    case Type::WINDOW_FIRST_VALUE:
    case Type::WINDOW_LAST_VALUE:
    case Type::WINDOW_NTH_VALUE: return retain_for_frame(call, retention);
    case Type::WINDOW_LAG: {
      const auto rows =
          call.GetChildren().size() > 1 ? nonnegative_constant(*call.GetChildren()[1]) : 1;
      retention.newest_rows =
          std::max(retention.newest_rows, static_cast<size_t>(rows.value_or(0)));
      retention.keeps_all |= call.IgnoreNulls();
      return rows && call.ArgOrders().empty();
    }
    default: retention.keeps_all = true; return is_rank(call);
  }
}

void add_filter(duckdb::unique_ptr<duckdb::LogicalOperator>& plan,
                const duckdb::ColumnBinding& column, duckdb::ExpressionType comparison,
                int64_t value) {
  auto filter = duckdb::make_uniq<duckdb::LogicalFilter>(duckdb::BoundComparisonExpression::Create(
      comparison,
      duckdb::make_uniq<duckdb::BoundColumnRefExpression>(duckdb::LogicalType::BIGINT, column),
      constant(duckdb::Value::BIGINT(value))));
  filter->children.push_back(std::move(plan));
  plan = std::move(filter);
}

// Each input row carries the hash of its key (see add_keyed_input()). Makes the clause pass that
// hash on to its result rows, and returns the result column.
duckdb::ColumnBinding forward_hash(duckdb::LogicalOperator& op) {
  auto hash = duckdb::make_uniq<duckdb::BoundColumnRefExpression>(duckdb::LogicalType::UBIGINT,
                                                                  hash_column(0));
  switch (op.type) {
    case ClauseType::LOGICAL_AGGREGATE_AND_GROUP_BY: {
      auto& aggregate = op.Cast<duckdb::LogicalAggregate>();
      const duckdb::ProjectionIndex index(aggregate.groups.size());
      for (duckdb::GroupingSet& set : aggregate.grouping_sets) {
        set.insert(index);
      }
      aggregate.groups.push_back(std::move(hash));
      return {aggregate.group_index, index};
    }
    case ClauseType::LOGICAL_PROJECTION:
      op.expressions.push_back(std::move(hash));
      return op.GetColumnBindings().back();
    case ClauseType::LOGICAL_UNION:
    case ClauseType::LOGICAL_EXCEPT:
    case ClauseType::LOGICAL_INTERSECT:
      ++op.Cast<duckdb::LogicalSetOperation>().column_count;
      return op.GetColumnBindings().back();
    default: return hash_column(0);
  }
}

std::string describe_orders(const duckdb::vector<duckdb::BoundOrderByNode>& orders) {
  std::string text = "order by";
  for (const duckdb::BoundOrderByNode& order : orders) {
    text += (&order == &orders.front() ? " " : ", ") + order.ToString();
  }
  return text;
}

std::string describe_limit(const duckdb::BoundLimitNode& limit) {
  switch (limit.Type()) {
    case duckdb::LimitNodeType::CONSTANT_VALUE: return std::to_string(limit.GetConstantValue());
    case duckdb::LimitNodeType::CONSTANT_PERCENTAGE:
      return std::to_string(limit.GetConstantPercentage()) + "%";
    default: return limit.GetExpression() ? limit.GetExpression()->ToString() : "0";
  }
}

// Returns the description of the node that runs `op` and the clauses below it, down to but
// excluding `input`. A checkpoint can only be restored into a node with the same description, so
// the text includes everything that affects the result.
std::string describe_node(const duckdb::LogicalOperator& op, const duckdb::LogicalOperator& input) {
  std::string text = duckdb::StringUtil::Lower(op.GetName());
  if (op.type == ClauseType::LOGICAL_ORDER_BY) {
    text = describe_orders(op.Cast<duckdb::LogicalOrder>().orders);
  } else if (op.type == ClauseType::LOGICAL_LIMIT) {
    const auto& limit = op.Cast<duckdb::LogicalLimit>();
    text += str_format(" {} offset {}", describe_limit(limit.limit_val),
                       describe_limit(limit.offset_val));
  } else {
    std::string_view separator = " ";
    duckdb::LogicalOperatorVisitor::EnumerateExpressions(
        op, [&](const duckdb::unique_ptr<duckdb::Expression>* expression) {
          text.append(std::exchange(separator, ", ")).append((*expression)->ToString());
        });
  }
  if (op.type == ClauseType::LOGICAL_DISTINCT) {
    const auto& order = op.Cast<duckdb::LogicalDistinct>().order_by;
    if (order) {
      text += " " + describe_orders(order->orders);
    }
  }
  if (op.children[0].get() == &input) {
    return text;
  }
  return describe_node(*op.children[0], input) + " " + text;
}

// `types` has those of the function's parameters, and that of the hash.
PlanNode::Step keyed_step(const PythonFunction& function,
                          const duckdb::vector<duckdb::LogicalType>& types) {
  const std::string label = function.option("step");  // such as "process count (job.py:12)"
  PlanNode::Step step{.function = label.empty() ? function.name : label.substr(0, label.find('('))};
  std::vector<ColumnSpec>& columns = step.inputs.emplace_back();
  for (size_t i = 0; i < types.size(); ++i) {
    const bool is_argument = i >= 2 && i < function.parameters.size();
    columns.push_back(
        {is_argument ? function.parameters[i] : "#" + std::to_string(std::min<size_t>(i, 2)),
         types[i].ToString()});
  }
  return step;
}

}  // namespace

Planner::NodeOutput Planner::plan_updating(duckdb::LogicalOperator& op) {
  const std::vector<duckdb::LogicalOperator*> inputs = inputs_of(op);
  switch (op.type) {
    case ClauseType::LOGICAL_COMPARISON_JOIN:
    case ClauseType::LOGICAL_ASOF_JOIN:
    case ClauseType::LOGICAL_ANY_JOIN:
    case ClauseType::LOGICAL_CROSS_PRODUCT: return plan_updating_join(op);
    case ClauseType::LOGICAL_AGGREGATE_AND_GROUP_BY:
      return plan_recompute_by_key(op, common_groups(op.Cast<duckdb::LogicalAggregate>()));
    case ClauseType::LOGICAL_WINDOW: return plan_recompute_by_key(op, common_partitions(op));
    case ClauseType::LOGICAL_DISTINCT:
      return plan_recompute_by_key(op,
                                   copy_of(op.Cast<duckdb::LogicalDistinct>().distinct_targets));
    case ClauseType::LOGICAL_LIMIT: return plan_recompute_by_key(op, {});
    // A projection or filter gets here only if it is volatile, as with now(). Its output is stored:
    // a retraction must repeat the emitted row exactly, and recomputing could give another row.
    case ClauseType::LOGICAL_PROJECTION:
    case ClauseType::LOGICAL_FILTER: return plan_recompute_by_key(op, bindings_of(*inputs[0]));
    case ClauseType::LOGICAL_UNION:
    case ClauseType::LOGICAL_EXCEPT:
    case ClauseType::LOGICAL_INTERSECT:
      return plan_recompute_by_key(op, set_operation_keys(op, *inputs[0]));
    case ClauseType::LOGICAL_ORDER_BY:
      if (const auto& below = *inputs[0]; below.type == ClauseType::LOGICAL_DISTINCT &&
                                          below.Cast<duckdb::LogicalDistinct>().order_by) {
        // This ORDER BY only told the DISTINCT ON below it which row to choose, so it needs no
        // node.
        return outputs_.at(&below);
      }
      throw NotStreamableError{
          "ORDER BY needs all rows. Leave it out, add a LIMIT, or order by the event time"};
    default:
      throw NotStreamableError{str_format(
          "the clause {} needs all rows. Write it with joins, GROUP BY and window functions",
          op.GetName())};
  }
}

// Makes `op` an input of `node`, which stores rows by the hash of `keys`. A projection appends
// that hash to each row. The description of the clause's output in outputs_ gets the hash column
// too.
void Planner::add_keyed_input(duckdb::LogicalOperator& op, const Expressions& keys,
                              PlanNode& node) {
  NodeOutput& input = outputs_.at(&op);
  expand_panes(input);
  Expressions values;
  for (const auto& key : keys) {
    values.push_back(resolve(*key, input));
  }
  const bool is_updating = input.is_updating();
  Expressions columns = columns_of(as_updating(input));
  if (!is_updating) {
    columns.back() = constant(duckdb::Value(false));
  }
  columns.insert(columns.end() - 1, hash_of(std::move(values)));
  // DuckDB feeds a correlated subquery with the distinct values of the outer query (DELIM_GET).
  // These must never expire: if an expired value arrived again, the subquery would emit its rows
  // for that value a second time.
  const bool may_expire = !is_updating && op.type != ClauseType::LOGICAL_DELIM_GET;
  node.ttls.push_back(may_expire ? ttl_of(input.node) : 0);
  input.node = add_map(input.node, {}, std::move(columns), "hash of the key");
  if (is_updating) {
    input.columns.pop_back();
    input.types.pop_back();
  }
  input.find_or_add_column(hash_column(node.inputs.size()), duckdb::LogicalType::UBIGINT);
  node.inputs.push_back(input.node);
  node.codecs.push_back(codec_of(input.types));
  node.step.inputs.push_back(describer_.columns_of(input.columns, input.types));
}

// Returns the keys of a set operation, such as EXCEPT, with their collations applied. DuckDB's
// binder applies collations to the keys of all other clauses, but not to these.
Planner::Expressions Planner::set_operation_keys(const duckdb::LogicalOperator& set,
                                                 duckdb::LogicalOperator& input) const {
  Expressions keys = bindings_of(input);
  context_.RunFunctionInTransaction([&] {
    for (size_t i = 0; i < keys.size(); ++i) {
      duckdb::ExpressionBinder::PushCollation(context_, keys[i], set.types[i]);
    }
  });
  return keys;
}

duckdb::unique_ptr<duckdb::Expression> Planner::hash_of(Expressions values) const {
  auto hash = constant(duckdb::Value::UBIGINT(0));
  if (!values.empty()) {
    context_.RunFunctionInTransaction([&] {
      hash = duckdb::FunctionBinder(context_).BindScalarFunction(
          duckdb::Identifier("main"), duckdb::Identifier("hash"), std::move(values));
    });
  }
  return hash;
}

// Returns the TTL for state that is built from this node's rows: the longest state_ttl of its
// source tables, or 0 (never expire) if any of them has none. Each window between a source and this
// node extends the TTL. A window emits nothing until it closes, so even a busy key looks idle for
// that long.
Time Planner::ttl_of(size_t node) const {
  const PlanNode& plan_node = nodes_[node];
  Time longest =
      plan_node.kind == PlanNode::Kind::kSource ? tables_.at(plan_node.table).state_ttl : 0;
  for (const size_t input : plan_node.inputs) {
    const Time ttl = ttl_of(input);
    if (ttl == 0) {
      return 0;
    }
    longest = std::max(longest, ttl);
  }
  const bool is_window = plan_node.kind == PlanNode::Kind::kAggregate ||
                         plan_node.kind == PlanNode::Kind::kQuery ||
                         plan_node.kind == PlanNode::Kind::kSession;
  if (is_window && longest > 0) {
    return longest + plan_node.windows[0].size + plan_node.windows[0].slide;
  }
  return longest;
}

void Planner::disable_state_ttl(PlanNode& node, bool is_state_unbounded) {
  if (is_state_unbounded && std::ranges::any_of(node.ttls, [](Time ttl) { return ttl > 0; })) {
    throw duckdb::BinderException(
        "state_ttl expires idle keys, but the step '%s' has no key, so its state would grow "
        "forever. Add a key (GROUP BY outside of ROLLUP, PARTITION BY, = in a join), use a window, "
        "or leave the option out",
        node.text.substr(0, node.text.find('\n')));
  }
  node.ttls.assign(node.ttls.size(), 0);
}

// Adds the node that keeps the newest row of each key of a changing table.
// REQUIRES: the last columns of `rows` are the key columns, followed by the deletion flag.
Planner::NodeOutput Planner::plan_upsert(const ConnectorTable& table, NodeOutput rows) {
  PlanNode node;
  node.kind = PlanNode::Kind::kUpsert;
  node.text = "newest row of each key";
  node.step.definition = str_format("{} of {}", node.text, table.name);
  node.step.inputs = {describer_.columns_of(rows.columns, rows.types)};
  Expressions columns = columns_of(rows);
  Expressions keys;
  for (size_t i = rows.columns.size() - table.key.size() - 1; i + 1 < columns.size(); ++i) {
    node.keys.push_back(i);
    keys.push_back(columns[i]->Copy());
  }
  columns.insert(columns.end() - 1, hash_of(std::move(keys)));
  node.inputs = {add_map(rows.node, {}, std::move(columns), "hash of the key")};
  node.result_codec = codec_of({rows.types.begin(), rows.types.end() - 1});
  node.ttls = {table.state_ttl};
  node.is_updating = true;
  const std::string signature = str_format("upsert {}", node.inputs[0]);
  rows.node = add_node(std::move(node), signature);
  return rows;
}

Planner::NodeOutput Planner::plan_recompute_by_key(duckdb::LogicalOperator& op,
                                                   const Expressions& keys) {
  if (!are_deterministic(keys)) {
    throw NotStreamableError{
        "the keys of GROUP BY, PARTITION BY and DISTINCT ON must be the same each time they are "
        "computed. Call get_key(), now() and functions in Python in a subquery, and use its "
        "column"};
  }
  const std::vector<duckdb::LogicalOperator*> inputs = inputs_of(op);
  const bool is_append_only = !outputs_.at(inputs[0]).is_updating();
  const auto rank_max = rank_limit(op, ancestors_);
  const bool is_distinct = op.type == ClauseType::LOGICAL_DISTINCT;
  const bool is_top_n =
      op.type == ClauseType::LOGICAL_LIMIT &&
      op.children[0]->type == ClauseType::LOGICAL_ORDER_BY &&
      op.Cast<duckdb::LogicalLimit>().offset_val.Type() == duckdb::LimitNodeType::UNSET &&
      op.Cast<duckdb::LogicalLimit>().limit_val.Type() == duckdb::LimitNodeType::CONSTANT_VALUE;
  PlanNode node;
  node.kind = PlanNode::Kind::kRecomputeByKey;
  node.text = describe_node(op, *inputs[0]);
  // If input rows are never retracted, a row that a top-n or DISTINCT has eliminated can never
  // enter the result again. The operator then stores only its result, not all input rows.
  node.keeps_result_only = is_append_only && (rank_max || is_distinct || is_top_n);
  node.is_updating =
      !(is_append_only && is_distinct) || op.Cast<duckdb::LogicalDistinct>().order_by;
  node.is_global = keys.empty();
  node.step.is_auxiliary =
      op.type == ClauseType::LOGICAL_PROJECTION || op.type == ClauseType::LOGICAL_FILTER;
  if (rank_max) {
    node.step.definition = str_format("{} up to {}", node.text, *rank_max);
  }
  if (!is_append_only && op.type == ClauseType::LOGICAL_AGGREGATE_AND_GROUP_BY) {
    node.sum_columns = adjustable_sums(op.Cast<duckdb::LogicalAggregate>());
  }
  for (duckdb::LogicalOperator* const input : inputs) {
    add_keyed_input(*input, input == inputs[0] ? copy_of(keys) : set_operation_keys(op, *input),
                    node);
  }
  if (keys.empty()) {
    disable_state_ttl(node, !node.keeps_result_only);
  }
  QueryDraft draft = draft_query(op);
  NodeOutput result = node.keeps_result_only ? draft.inputs[0] : NodeOutput();
  const auto columns = op.GetColumnBindings();
  for (size_t i = 0; i < columns.size(); ++i) {
    result.find_or_add_column(columns[i], op.types[i]);
  }
  if (!keys.empty()) {
    node.result_hash_column =
        result.find_or_add_column(forward_hash(*draft.plan), duckdb::LogicalType::UBIGINT);
  }
  if (rank_max) {
    add_filter(draft.plan, columns.back(), duckdb::ExpressionType::COMPARE_LESSTHANOREQUALTO,
               *rank_max);
  }
  node.query = compile_query(std::move(draft), bindings_of(result));
  node.result_codec = codec_of(result.types);
  return add_mini_batch_node(std::move(node), std::move(result), op);
}

// Appends `node` to the plan, followed by a projection to the columns of `op`. `result` lists
// the node's output columns, without the retraction flag.
Planner::NodeOutput Planner::add_mini_batch_node(PlanNode node, NodeOutput result,
                                                 duckdb::LogicalOperator& op) {
  NodeOutput output{0, op.GetColumnBindings(), op.types};
  if (node.is_updating) {
    result = as_updating(result);
    output = as_updating(output);
    clear_time_columns(output);
  }
  Expressions columns;
  for (const auto& column_ref : bindings_of(output)) {
    columns.push_back(resolve(*column_ref, result));
  }
  nodes_.push_back(std::move(node));
  output.node = add_map(nodes_.size() - 1, {}, std::move(columns), "columns");
  return output;
}

bool depends_on_tie_order(const duckdb::BoundWindowExpression& call) {
  const bool is_rows_frame = call.WindowEnd() == duckdb::WindowBoundary::CURRENT_ROW_ROWS ||
                             call.WindowEnd() == duckdb::WindowBoundary::EXPR_PRECEDING_ROWS;
  const duckdb::ExpressionType type = call.GetExpressionType();
  return type == duckdb::ExpressionType::WINDOW_LAG ||
         type == duckdb::ExpressionType::WINDOW_LEAD ||
         type == duckdb::ExpressionType::WINDOW_ROW_NUMBER || (!is_rank(call) && is_rows_frame);
}

std::optional<int64_t> rank_limit(duckdb::LogicalOperator& op,
                                  const std::vector<duckdb::LogicalOperator*>& path) {
  if (op.type != ClauseType::LOGICAL_WINDOW || op.expressions.size() != 1 ||
      !is_rank(*op.expressions[0])) {
    return std::nullopt;
  }
  duckdb::ColumnBinding rank = op.GetColumnBindings().back();
  for (auto ancestor = path.rbegin(); ancestor != path.rend(); ++ancestor) {
    const ExpressionList& expressions = (*ancestor)->expressions;
    if ((*ancestor)->type == ClauseType::LOGICAL_FILTER) {
      for (const auto& condition : expressions) {
        if (const auto bound = upper_bound_of(*condition, rank)) {
          return bound;
        }
      }
      continue;
    }
    const auto found = std::ranges::find_if(
        expressions, [&rank](const auto& item) { return is_column(*item, rank); });
    if ((*ancestor)->type != ClauseType::LOGICAL_PROJECTION || found == expressions.end()) {
      break;
    }
    rank = (*ancestor)->GetColumnBindings()[static_cast<size_t>(found - expressions.begin())];
  }
  return std::nullopt;
}

// Returns the first ORDER BY column if it sorts by ascending time, so that the watermark tells when
// all earlier rows have arrived. The column must be an event time or a window bound. The bounds of
// session windows do not qualify.
std::optional<duckdb::ColumnBinding> Planner::ascending_time_column(
    const duckdb::vector<duckdb::BoundOrderByNode>& orders) const {
  if (orders.empty() || orders[0].type != duckdb::OrderType::ASCENDING ||
      orders[0].expression->GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return std::nullopt;
  }
  const auto column = orders[0].expression->Cast<duckdb::BoundColumnRefExpression>().Binding();
  const auto time = time_columns_.find(column);
  const bool follows_watermark = time && (time->kind == TimeColumn::Kind::kEventTime ||
                                          (time->is_window_bound() && !time->is_session_bound()));
  if (!follows_watermark) {
    return std::nullopt;
  }
  return column;
}

std::optional<Planner::NodeOutput> Planner::plan_over(duckdb::LogicalOperator& op) {
  const bool is_order_by = op.type == ClauseType::LOGICAL_ORDER_BY;
  const auto column =
      ascending_time_column(is_order_by ? op.Cast<duckdb::LogicalOrder>().orders
                                        : as_window_call(op.expressions[0]).OrderBy());
  PlanNode node;
  const Expressions keys = is_order_by ? Expressions() : common_partitions(op);
  for (const auto& call : op.expressions) {
    if (ascending_time_column(as_window_call(call).OrderBy()) != column ||
        !retain_for_call(as_window_call(call), node.retention)) {
      return std::nullopt;
    }
    node.retention.keeps_all |= as_window_call(call).Partitions().size() != keys.size();
  }
  if (!column || !are_deterministic(keys)) {
    return std::nullopt;
  }
  if (const auto rank_max = rank_limit(op, ancestors_);
      rank_max &&
      op.expressions[0]->GetExpressionType() != duckdb::ExpressionType::WINDOW_RANK_DENSE) {
    node.retention = {.oldest_rows = static_cast<size_t>(*rank_max)};
  }
  node.kind = PlanNode::Kind::kOver;
  node.text = describe_node(op, *op.children[0]);
  add_keyed_input(*op.children[0], keys, node);
  if (keys.empty() || !is_unbounded(op)) {
    disable_state_ttl(node, node.retention.keeps_all && is_unbounded(op));
  }
  NodeOutput& input = outputs_.at(op.children[0].get());
  const TimeColumn time = *time_columns_.find(*column);
  node.windows = {{.column = input.find_or_add_column(*column, duckdb::LogicalType::TIMESTAMP)}};
  node.drops_late_rows = time.kind == TimeColumn::Kind::kEventTime;
  node.step.definition = str_format("{} keeps {}", node.text, node.retention.oldest_rows);
  node.watermark_delay = time.kind == TimeColumn::Kind::kWindowBegin ? time.size : 0;
  // A window function such as lag() also needs rows that were already emitted. This extra column
  // holds a row number, which is negative for those rows, so that the filter below can drop them.
  const duckdb::ColumnBinding position = synthetic_column(2);
  input.find_or_add_column(position, duckdb::LogicalType::BIGINT);

  QueryDraft draft = draft_query(op);
  for (const auto& call : draft.plan->expressions) {
    if (depends_on_tie_order(as_window_call(call))) {  // break ties the same way in every run
      call->Cast<duckdb::BoundWindowExpression>().OrderByMutable().emplace_back(
          duckdb::OrderType::ASCENDING, duckdb::OrderByNullType::NULLS_LAST,
          duckdb::make_uniq<duckdb::BoundColumnRefExpression>(input.types.back(), position));
    }
  }
  add_filter(draft.plan, position, duckdb::ExpressionType::COMPARE_GREATERTHANOREQUALTO, 0);
  node.query = compile_query(std::move(draft), bindings_of(op));
  NodeOutput output{nodes_.size(), op.GetColumnBindings(), op.types};
  nodes_.push_back(std::move(node));
  clear_time_columns(output);
  if (time.kind == TimeColumn::Kind::kEventTime) {
    time_columns_.set(*column, time);
  }
  return output;
}

// A timer has no input row, so the node's output has only the event time and the function's value.
Planner::NodeOutput Planner::plan_keyed_function(duckdb::LogicalOperator& unnest,
                                                 const duckdb::BoundFunctionExpression& call) {
  const auto input = outputs_.find(unnest.children[0].get());
  const auto time = time_columns_.find_column_ref(*call.GetChildren()[0]);
  if (input == outputs_.end() || input->second.is_updating() || !time ||
      time->kind != TimeColumn::Kind::kEventTime || ancestors_.empty() ||
      ancestors_.back()->type != ClauseType::LOGICAL_PROJECTION) {
    throw duckdb::BinderException(kKeyedCallHint);
  }
  const NodeOutput output{
      0,
      {call.GetChildren()[0]->Cast<duckdb::BoundColumnRefExpression>().Binding(),
       unnest.GetColumnBindings().back()},
      {duckdb::LogicalType::TIMESTAMP, unnest.types.back()}};
  for (const auto& selected : ancestors_.back()->expressions) {
    duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
        *selected, [&output](const duckdb::BoundColumnRefExpression& column) {
          if (std::ranges::count(output.columns, column.Binding()) == 0) {
            throw duckdb::BinderException(kKeyedCallHint);
          }
        });
  }
  expand_panes(input->second);
  Expressions arguments;
  for (const auto& argument : call.GetChildren()) {
    arguments.push_back(resolve(*argument, input->second));
  }
  arguments.push_back(hash_of({}));
  duckdb::vector<duckdb::LogicalType> types;
  for (const auto& argument : arguments) {
    types.push_back(argument->GetReturnType());
  }
  PlanNode node;
  node.kind = PlanNode::Kind::kKeyedFunction;
  node.text = "for each key " + call.ToString();
  node.inputs = {add_map(input->second.node, {}, std::move(arguments), "arguments")};
  node.windows = {{.column = 0}};
  node.drops_late_rows = true;
  node.step = keyed_step(keyed_function_of(call)->definition, types);
  node.step.definition = "process by " + describer_.key_text_of(*call.GetChildren()[1]);
  node.codecs = {codec_of(types, true), codec_of(types)};
  node.result_codec = codec_of(output.types);
  node.ttls = {ttl_of(node.inputs[0])};
  node.function_factory = keyed_function_of(call)->instantiate;
  node.function_name = keyed_function_of(call)->definition.name;
  nodes_.push_back(std::move(node));
  return {nodes_.size() - 1, output.columns, output.types};
}

std::optional<Planner::NodeOutput> Planner::plan_limit(duckdb::LogicalLimit& op) {
  using Type = duckdb::LimitNodeType;
  const bool has_offset = op.offset_val.Type() == Type::CONSTANT_VALUE;
  if (inputs_of(op)[0] != op.children[0].get() || op.limit_val.Type() != Type::CONSTANT_VALUE ||
      (!has_offset && op.offset_val.Type() != Type::UNSET)) {
    return std::nullopt;
  }
  NodeOutput output = outputs_.at(op.children[0].get());
  expand_panes(output);
  PlanNode node;
  node.kind = PlanNode::Kind::kLimit;
  node.offset = has_offset ? op.offset_val.GetConstantValue() : 0;
  node.limit = op.limit_val.GetConstantValue();
  node.text = describe_node(op, *op.children[0]);
  node.inputs = {output.node};
  node.step.inputs = {describer_.columns_of(output.columns, output.types)};
  node.result_codec = codec_of(output.types);
  output.node = nodes_.size();
  nodes_.push_back(std::move(node));
  return output;
}

Planner::NodeOutput Planner::plan_updating_join(duckdb::LogicalOperator& op) {
  const bool is_as_of = op.type == ClauseType::LOGICAL_ASOF_JOIN;
  if (is_volatile(op)) {
    throw NotStreamableError{
        "a join that emits updates needs a deterministic condition. Compute non-deterministic "
        "values in a subquery"};
  }
  if (is_as_of) {
    throw NotStreamableError{
        "an ASOF JOIN needs left.time >= right.time between event times, and left rows that do "
        "not change. If the right rows change, they must come directly from a table with a PRIMARY "
        "KEY and the option watermark"};
  }
  const auto keys = keys_of_join(op);
  PlanNode node;
  node.kind = PlanNode::Kind::kUpdatingJoin;
  node.is_nested_loop =
      needs_nested_loop(op) && !is_static(*op.children[0]) && !is_static(*op.children[1]);
  node.text = describe_join(op);
  node.is_updating = true;
  for (const size_t side : {0, 1}) {
    add_keyed_input(*op.children[side], keys[side], node);
    node.is_linear[side] = is_linear(op, side);
  }
  if (keys[0].empty()) {
    disable_state_ttl(node, true);
  }
  node.query = compile_query(draft_query(op), bindings_of(op));
  node.result_codec = codec_of(op.types);
  return add_mini_batch_node(std::move(node), {0, op.GetColumnBindings(), op.types}, op);
}

}  // namespace quorate::stream::kernel
