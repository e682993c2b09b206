// SPDX-License-Identifier: Apache-2.0
// GROUP BY as three nodes: a map that puts keys, arguments, filters and the time of the window in
// order, the aggregation, and a map that gives the columns the order that the clause has.
#include <algorithm>

#include "programs/stream/kernel/planner.h"

namespace quorate::stream::kernel {
namespace {

// True if the state of the function can leave its process and be merged there. The others need all
// rows: they are left to the query. Merged states of last() keep the first.
bool is_mergeable(const duckdb::BoundAggregateExpression& call) {
  const auto& function = call.Function();
  return !call.GetOrderBys() && function.GetName() != "last" &&
         function.HasGetStateTypeCallback() && !function.HasStateDestructorCallback();
}

}  // namespace

std::optional<Planner::Flow> Planner::aggregate(duckdb::LogicalAggregate& clause, Flow& input) {
  if (input.is_updating() || clause.grouping_sets.size() > 1 ||
      !clause.grouping_functions.empty() ||
      !std::all_of(clause.expressions.begin(), clause.expressions.end(), [](const auto& call) {
        return is_mergeable(call->template Cast<duckdb::BoundAggregateExpression>());
      })) {
    return std::nullopt;
  }
  choose_window(clause, input);
  auto aggregation = std::make_shared<Aggregation>(Aggregation{context_, {}, {}, {}, {}, false});
  Expressions arranged = arrange_keys(clause, input, *aggregation);
  arrange_arguments(clause, input, *aggregation, arranged);

  Node node;
  node.kind = Node::Kind::kAggregate;
  node.aggregation = aggregation;
  node.windows.emplace_back();
  node.windows[0].is_whole = times_.close_together(clause.groups);  // unless a window is timed
  for (const auto& group : clause.groups) {
    if (const auto time = window_of(*group)) {
      node.windows[0] = {time->size, time->slide, arranged.size(),
                         time->kind == TimeColumn::Kind::kEnd ? time->size : 0};
      arranged.push_back(resolve(*group, input));
      break;
    }
  }
  node.text = "group by";
  for (const auto& part : {&clause.groups, &clause.expressions}) {
    for (const auto& expression : *part) {
      node.text += (node.text.back() == 'y' ? " " : ", ") + expression->ToString();
    }
  }
  const size_t source = map(input.node, {}, std::move(arranged), "keys and arguments");
  const std::string signature =
      "aggregate " + std::to_string(source) + " " + node.text + signature_of(node.windows[0]);
  node.inputs = {source};
  if (!node.windows[0].is_timed() && !node.windows[0].is_whole && is_live(clause)) {
    node.kind = Node::Kind::kTotals;
    node.windows.clear();
    node.is_updating = true;
    node.is_one_group = aggregation->without_keys;
    node.formats = formats_of(*aggregation);
    node.ttls = {ttl_of(source)};
    if (node.is_one_group) {
      never_expire(node, std::any_of(aggregation->functions.begin(), aggregation->functions.end(),
                                     [](const auto& call) { return call->IsDistinct(); }));
    }
    while (node.keys.size() < aggregation->keys.size()) {
      node.keys.push_back(node.keys.size());
    }
  }
  return arrange_result(clause, add(std::move(node), signature), aggregation->keys.size());
}

// A group is complete when the shortest of its windows closes. The others become ordinary keys.
// Rows stay in their panes only if that window is the sliding one, and no function reads its name.
void Planner::choose_window(const duckdb::LogicalAggregate& clause, Flow& input) {
  expand_unless_named(clause.groups, {}, input);
  std::optional<TimeColumn> shortest;
  for (const auto& group : clause.groups) {
    const auto time = window_of(*group);
    shortest = time && (!shortest || time->size < shortest->size) ? time : shortest;
  }
  if (!shortest) {
    return;
  }
  if (!shortest->names_pane() ||
      std::any_of(clause.expressions.begin(), clause.expressions.end(),
                  [this](const auto& call) { return times_.computes_with_pane(*call); })) {
    expand(input);
  }
  times_.keep_only(shortest->window, input.columns);
}

// A session is an ordinary key: its rows come all at once.
std::optional<TimeColumn> Planner::window_of(const duckdb::Expression& group) const {
  const auto time = times_.of(group);
  return time && time->names_window() && !time->names_session() ? time : std::nullopt;
}

Planner::Expressions Planner::arrange_keys(const duckdb::LogicalAggregate& clause,
                                           const Flow& input, Aggregation& aggregation) const {
  Expressions keys;
  for (const auto& group : clause.groups) {
    if (!window_of(*group)) {
      aggregation.keys.push_back(group->GetReturnType());
      keys.push_back(resolve(*group, input));
    }
  }
  if (keys.empty()) {
    aggregation.without_keys = clause.groups.empty();
    aggregation.is_one_group = true;
    aggregation.keys.push_back(duckdb::LogicalType::TINYINT);
    keys.push_back(duckdb::make_uniq<duckdb::BoundConstantExpression>(duckdb::Value::TINYINT(0)));
  }
  return keys;
}

void Planner::arrange_arguments(const duckdb::LogicalAggregate& clause, const Flow& input,
                                Aggregation& aggregation, Expressions& arranged) const {
  for (const auto& call : clause.expressions) {
    for (const auto& argument : call->Cast<duckdb::BoundAggregateExpression>().GetChildren()) {
      aggregation.arguments.push_back(argument->GetReturnType());
      arranged.push_back(resolve(*argument, input));
    }
  }
  for (const auto& expression : clause.expressions) {
    auto call = duckdb::unique_ptr_cast<duckdb::Expression, duckdb::BoundAggregateExpression>(
        expression->Copy());
    if (call->GetFilter()) {
      arranged.push_back(resolve(*call->GetFilter(), input));
      call->GetFilterMutable() =
          reference(duckdb::LogicalType::BOOLEAN, aggregation.arguments.size());
      aggregation.arguments.push_back(duckdb::LogicalType::BOOLEAN);
    }
    aggregation.results.push_back(call->GetReturnType());
    aggregation.functions.push_back(std::move(call));
  }
}

Planner::Flow Planner::arrange_result(duckdb::LogicalAggregate& clause, size_t node, size_t keys) {
  Flow flow{0, clause.GetColumnBindings(), clause.types};
  Expressions columns;
  size_t key = 0;
  forget_times(flow);
  const size_t begin = keys + clause.expressions.size();  // after it, the end
  for (size_t i = 0; i < clause.groups.size(); ++i) {
    auto time = window_of(*clause.groups[i]);
    if (!time) {
      columns.push_back(reference(flow.types[i], key++));
      const auto session = times_.of(*clause.groups[i]);
      if (session && !nodes_[node].is_updating &&
          (session->names_session() || session->kind == TimeColumn::Kind::kKey)) {
        times_.set(flow.columns[i], *session);
      }
      continue;
    }
    columns.push_back(
        reference(flow.types[i], begin + (time->kind == TimeColumn::Kind::kEnd ? 1 : 0)));
    time->slide = time->size;  // the panes are merged
    times_.set(flow.columns[i], *time);
  }
  for (size_t i = 0; i < clause.expressions.size(); ++i) {
    columns.push_back(reference(flow.types[clause.groups.size() + i], keys + i));
  }
  if (nodes_[node].is_updating) {
    columns.push_back(reference(duckdb::LogicalType::BOOLEAN, begin));
    flow = as_updating(flow);
  }
  flow.node = map(node, {}, std::move(columns), "groups");
  return flow;
}

// In the query
//
//   FROM counts JOIN (SELECT max(n) AS most, window_end FROM counts GROUP BY window_end) AS top
//     ON counts.window_end = top.window_end AND counts.n >= top.most
//
// the join drops all rows but the greatest of each window, and max() does not need the others. A
// window may have millions of them.
void Planner::find_greatest(const duckdb::LogicalOperator& clause) {
  using Type = duckdb::ExpressionType;
  if (flows_.contains(&clause)) {
    return;
  }
  for (const auto& child : clause.children) {
    find_greatest(*child);
  }
  if (clause.type != duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    return;
  }
  const auto& join = clause.Cast<duckdb::LogicalComparisonJoin>();
  for (const duckdb::JoinCondition& condition : join.conditions) {
    if (join.join_type != duckdb::JoinType::INNER || !condition.IsComparison()) {
      continue;
    }
    const Type type = condition.GetComparisonType();
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_GREATERTHANOREQUALTO) {
      note_greatest(join, condition.GetLHS(), condition.GetRHS());
    }
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_LESSTHANOREQUALTO) {
      note_greatest(join, condition.GetRHS(), condition.GetLHS());
    }
  }
}

void Planner::note_greatest(const duckdb::LogicalComparisonJoin& join,
                            const duckdb::Expression& value, const duckdb::Expression& greatest) {
  const auto rows = origin_of(value);
  const auto maximum = origin_of(greatest);
  // Between a scan and the join, a clause such as LIMIT might need all rows.
  const bool is_direct =
      std::all_of(join.children.begin(), join.children.end(),
                  [this](const auto& one) { return flows_.contains(one.get()); });
  if (is_direct && rows && maximum && is_maximum(*maximum, *rows) &&
      joins_windows(join, rows->node, maximum->node) && uses_of(rows->node) == 2) {
    nodes_[rows->node].greatest = rows->column;
  }
}

// True if `greatest` is the max() of that count in each of its windows.
bool Planner::is_maximum(const Origin& greatest, const Origin& value) const {
  const Node& top = nodes_[greatest.node];
  const Node& counts = nodes_[value.node];
  if (top.kind != Node::Kind::kAggregate || counts.kind != Node::Kind::kAggregate ||
      !counts.windows[0].is_timed() || !top.windows[0].is_timed()) {
    return false;
  }
  const Aggregation& one = *top.aggregation;
  const size_t function = value.column - counts.aggregation->keys.size();
  const auto name = [](const Aggregation& aggregation, size_t number) {
    return aggregation.functions[number]->Function().GetName().GetIdentifierName();
  };
  const auto window = origin_of(top.inputs[0], top.windows[0].column);
  return one.is_one_group && one.functions.size() == 1 && greatest.column == 1 &&
         name(one, 0) == "max" && !one.functions[0]->GetFilter() &&
         origin_of(top.inputs[0], 1) == value && window && window->node == value.node &&
         function < counts.aggregation->functions.size() &&
         (name(*counts.aggregation, function) == "count" ||
          name(*counts.aggregation, function) == "count_star");  // a BIGINT that is never NULL
}

// True if the join compares the windows of both aggregations.
bool Planner::joins_windows(const duckdb::LogicalComparisonJoin& join, size_t one,
                            size_t other) const {
  const auto end_of = [&](const std::optional<Origin>& column, size_t node) {
    const Aggregation& aggregation = *nodes_[node].aggregation;
    const size_t begin = aggregation.keys.size() + aggregation.results.size();
    return column && column->node == node && column->column >= begin ? column->column - begin + 1
                                                                     : 0;
  };
  return std::any_of(join.conditions.begin(), join.conditions.end(), [&](const auto& condition) {
    if (!condition.IsComparison() ||
        condition.GetComparisonType() != duckdb::ExpressionType::COMPARE_EQUAL) {
      return false;
    }
    const auto left = origin_of(condition.GetLHS());
    const auto right = origin_of(condition.GetRHS());
    return (end_of(left, one) > 0 && end_of(left, one) == end_of(right, other)) ||
           (end_of(left, other) > 0 && end_of(left, other) == end_of(right, one));
  });
}

std::optional<Planner::Origin> Planner::origin_of(size_t node, size_t column) const {
  while (nodes_[node].kind == Node::Kind::kMap) {
    const auto before = nodes_[node].map->handed_on(column);
    if (!before) {
      return std::nullopt;
    }
    node = nodes_[node].inputs[0];
    column = *before;
  }
  return Origin{node, column};
}

std::optional<Planner::Origin> Planner::origin_of(const duckdb::Expression& column) const {
  if (column.GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return std::nullopt;
  }
  const auto binding = column.Cast<duckdb::BoundColumnRefExpression>().Binding();
  for (const Flow* const scan : scans_) {
    const auto found = std::find(scan->columns.begin(), scan->columns.end(), binding);
    if (found != scan->columns.end()) {
      return origin_of(scan->node, static_cast<size_t>(found - scan->columns.begin()));
    }
  }
  return std::nullopt;
}

// How many operators get the rows of this one by way of maps, and how many scans.
size_t Planner::uses_of(size_t node) const {
  const auto is_used = [&](size_t input) {
    while (nodes_[input].kind == Node::Kind::kMap) {
      input = nodes_[input].inputs[0];
    }
    return input == node;
  };
  size_t uses = 0;
  for (const Node& one : nodes_) {
    uses += one.kind == Node::Kind::kMap
                ? 0
                : static_cast<size_t>(std::count_if(one.inputs.begin(), one.inputs.end(), is_used));
  }
  for (const Flow* const scan : scans_) {
    uses += is_used(scan->node) ? 1 : 0;
  }
  return uses;
}

}  // namespace quorate::stream::kernel
