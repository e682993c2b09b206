// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/planner.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::Expression;
using duckdb::LogicalOperator;
using duckdb::LogicalOperatorType;

template <class Expressions>
std::string format_expressions(const Expressions& expressions) {
  return join(expressions, ", ", [](const auto& expression) { return expression->ToString(); });
}

// Returns true for the kinds of plan nodes that DuckDB can run for us over the rows of a window, or
// of the whole input. A query with any other kind is rejected.
bool is_supported_operator(LogicalOperatorType type) {
  using enum LogicalOperatorType;
  constexpr LogicalOperatorType kSupportedTypes[] = {LOGICAL_GET,
                                                     LOGICAL_CHUNK_GET,
                                                     LOGICAL_DELIM_GET,
                                                     LOGICAL_EXPRESSION_GET,
                                                     LOGICAL_DUMMY_SCAN,
                                                     LOGICAL_EMPTY_RESULT,
                                                     LOGICAL_CTE_REF,
                                                     LOGICAL_PROJECTION,
                                                     LOGICAL_FILTER,
                                                     LOGICAL_AGGREGATE_AND_GROUP_BY,
                                                     LOGICAL_WINDOW,
                                                     LOGICAL_UNNEST,
                                                     LOGICAL_LIMIT,
                                                     LOGICAL_ORDER_BY,
                                                     LOGICAL_TOP_N,
                                                     LOGICAL_DISTINCT,
                                                     LOGICAL_SAMPLE,
                                                     LOGICAL_PIVOT,
                                                     LOGICAL_DELIM_JOIN,
                                                     LOGICAL_COMPARISON_JOIN,
                                                     LOGICAL_ANY_JOIN,
                                                     LOGICAL_CROSS_PRODUCT,
                                                     LOGICAL_POSITIONAL_JOIN,
                                                     LOGICAL_ASOF_JOIN,
                                                     LOGICAL_UNION,
                                                     LOGICAL_EXCEPT,
                                                     LOGICAL_INTERSECT,
                                                     LOGICAL_RECURSIVE_CTE,
                                                     LOGICAL_MATERIALIZED_CTE};
  return std::find(std::begin(kSupportedTypes), std::end(kSupportedTypes), type) !=
         std::end(kSupportedTypes);
}

// Returns true if the clause is the filter with which tumble() and hop() drop rows without a
// timestamp. That filter gets its own operator, so that the dropped rows can be counted. Returns
// false inside a correlated subquery or a CTE: there the filter may depend on the enclosing clauses
// (`ancestors`), and must run in the same DuckDB query as they do.
bool is_null_time_filter(const LogicalOperator& op,
                         const std::vector<LogicalOperator*>& ancestors) {
  using enum LogicalOperatorType;
  return op.type == LOGICAL_FILTER &&
         std::ranges::any_of(op.expressions,
                             [](const auto& expression) {
                               return null_time_filter_column(*expression) != nullptr;
                             }) &&
         std::ranges::none_of(ancestors, [](const LogicalOperator* ancestor) {
           return ancestor->type == LOGICAL_DELIM_JOIN || ancestor->type == LOGICAL_RECURSIVE_CTE ||
                  ancestor->type == LOGICAL_MATERIALIZED_CTE;
         });
}

// Returns the call if the clause is nothing but the UNNEST of a keyed function's result, or null.
void refuse_misplaced_keyed_calls(const LogicalOperator& op) {
  const auto check = [allowed = keyed_call_in(op)](const duckdb::BoundFunctionExpression& call) {
    if (&call != allowed && keyed_function_of(call)) {
      throw duckdb::BinderException(kKeyedCallHint);
    }
  };
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&check](const duckdb::unique_ptr<Expression>* expression) {
        duckdb::ExpressionIterator::VisitExpression<duckdb::BoundFunctionExpression>(**expression,
                                                                                     check);
      });
}

std::string describe_window(const WindowSpec& window) {
  if (!window.is_timed()) {
    return window.is_per_watermark ? " for each session" : "";
  }
  return str_format(" in windows of {} µs, every {}", window.size, window.slide);
}

// Returns the columns of the PRIMARY KEY that the query does not use.
std::vector<size_t> unread_key_columns(duckdb::LogicalGet& scan, const ConnectorTable& table) {
  std::vector<size_t> columns;
  for (size_t column = 0; column < table.columns.size(); ++column) {
    columns.insert(columns.end(),
                   std::ranges::count(table.key, table.columns[column].name) > 0 ? 1 : 0, column);
  }
  for (const duckdb::ColumnBinding& binding : scan.GetColumnBindings()) {
    std::erase(columns, scan.GetColumnIndex(binding).GetPrimaryIndex());
  }
  return columns;
}

}  // namespace

const duckdb::BoundFunctionExpression* keyed_call_in(const LogicalOperator& op) {
  if (op.type != LogicalOperatorType::LOGICAL_UNNEST || op.expressions.size() != 1) {
    return nullptr;
  }
  const Expression& list = *op.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  return keyed_function_of(list) ? &list.Cast<duckdb::BoundFunctionExpression>() : nullptr;
}

// Planning needs a transaction, because some functions, such as list_sort(), read the catalogue
// whenever an expression that calls them is copied.
std::vector<PlanNode> Planner::run(duckdb::unique_ptr<LogicalOperator> plan,
                                   const ClauseViews& views) {
  const bool needs_transaction = !connection_.HasActiveTransaction();
  if (needs_transaction) {
    connection_.BeginTransaction();
  }
  try {
    check_supported(*plan);
    move_conditions_into_joins(plan);
    plan->ResolveOperatorTypes();
    describer_ = StepDescriber(*plan, views);
    tracer_ = KeyTracer(context_, *plan, tables_);
    result_properties_.origins = tracer_.origins_of(*plan);
    plan_all(*plan);
  } catch (...) {
    if (needs_transaction) {
      connection_.Rollback();
    }
    throw;
  }
  if (needs_transaction) {
    connection_.Commit();
  }
  return std::move(nodes_);
}

void Planner::plan_all(LogicalOperator& plan) {
  plan_operator(plan);
  result_properties_.is_unbounded = is_unbounded(plan);
  if (!outputs_.contains(&plan)) {
    final_query_inputs_ = outputs_below(plan);
    find_max_filter(plan);
    result_properties_.state_ttl = ttl_of(make_query_node(plan).node);
    return;
  }
  NodeOutput& output = outputs_.at(&plan);
  expand_panes(output);
  result_properties_.state_ttl = ttl_of(output.node);
  if (output.is_updating()) {
    PlanNode& node = nodes_.emplace_back();
    node.kind = PlanNode::Kind::kNetChanges;
    node.text = "changes";
    node.step.is_auxiliary = true;
    node.inputs = {output.node};
    node.result_codec = codec_of(plan.types);
    node.is_updating = true;
    return;
  }
  for (size_t i = 0; i < output.columns.size(); ++i) {  // the last event time column is used
    if (const auto time = time_columns_.find(output.columns[i]);
        time && time->kind == TimeColumn::Kind::kEventTime) {
      result_properties_.event_time = i;
      result_properties_.retention = time->size;
    }
  }
  if (output.node + 1 != nodes_.size()) {
    // The sink is connected to the last node, but the result comes from an earlier node that was
    // reused. So append a node that passes the result through.
    add_map(output.node, {}, columns_of(output), "result");
  }
}

// Throws if the plan has a node that a stream job cannot run. That includes a scan that DuckDB
// cannot copy, because a job runs its query many times, each time from a new copy of the plan.
void Planner::check_supported(const LogicalOperator& op) const {
  switch (op.type) {
    case LogicalOperatorType::LOGICAL_INSERT:
    case LogicalOperatorType::LOGICAL_UPDATE:
    case LogicalOperatorType::LOGICAL_DELETE:
    case LogicalOperatorType::LOGICAL_MERGE_INTO:
      throw duckdb::BinderException(
          "a query cannot change tables: INSERT, UPDATE and DELETE must be separate statements, "
          "without RETURNING");
    case LogicalOperatorType::LOGICAL_GET: {
      try {
        (void)op.Copy(context_);
      } catch (const duckdb::NotImplementedException&) {
        throw duckdb::BinderException(
            "a query cannot read this file directly. Load it into a table first: "
            "CREATE TABLE name AS FROM 'file'");
      }
      break;
    }
    default: break;
  }
  if (!is_supported_operator(op.type)) {
    throw duckdb::BinderException(
        "a query cannot contain the clause %s. Write it with SELECT, joins and ordinary views",
        duckdb::LogicalOperatorToString(op.type));
  }
  refuse_misplaced_keyed_calls(op);
  for (const auto& child : op.children) {
    check_supported(*child);
  }
}

void Planner::plan_operator(LogicalOperator& op) {
  if (outputs_.contains(&op) || is_static(op)) {
    return;
  }
  ancestors_.push_back(&op);
  plan_inputs(op);
  ancestors_.pop_back();
  size_t node = nodes_.size();
  if (auto output = choose_node(op)) {
    outputs_[&op] = std::move(*output);
  }
  for (; node < nodes_.size(); ++node) {
    if (nodes_[node].kind != PlanNode::Kind::kQuery) {
      nodes_[node].step.view = describer_.view_of(op);
      tracer_.add_keys(op, nodes_[node].step.key);
    }
  }
}

void Planner::plan_inputs(LogicalOperator& op) {
  if ((op.type == LogicalOperatorType::LOGICAL_RECURSIVE_CTE ||
       op.type == LogicalOperatorType::LOGICAL_MATERIALIZED_CTE) &&
      is_unbounded(op)) {
    throw NotStreamableError{
        "a CTE that is recursive, or that calls a function such as random(), needs all rows "
        "of its input at once. Replace the CTE with a view"};
  }
  if (op.type == LogicalOperatorType::LOGICAL_DELIM_JOIN && inputs_of(op).size() > 1 &&
      is_unbounded(op)) {
    decorrelate(op.Cast<duckdb::LogicalComparisonJoin>());
  }
  if (versioned_table(op) != nullptr) {
    plan_versioned_inputs(op.Cast<duckdb::LogicalComparisonJoin>());
  }
  for (LogicalOperator* const input : inputs_of(op)) {
    plan_operator(*input);
  }
  if (const ConnectorTable* const table = versioned_table(op)) {
    rewrite_as_period_join(op.Cast<duckdb::LogicalComparisonJoin>(), *table);
  }
}

std::optional<Planner::NodeOutput> Planner::choose_node(LogicalOperator& op) {
  if (const auto* const call = keyed_call_in(op)) {
    return plan_keyed_function(op, *call);
  }
  // `unplanned_inputs` are the inputs of this clause that read a stream but have no streaming node
  // yet.
  std::vector<LogicalOperator*> unplanned_inputs = inputs_of(op);
  std::erase_if(unplanned_inputs, [this](const auto* child) {
    return outputs_.contains(child) || is_static(*child);
  });
  if (auto output = unplanned_inputs.empty() ? try_plan_append_only(op) : std::nullopt) {
    return output;
  }
  const bool needs_operator = is_null_time_filter(op, ancestors_);
  // If DuckDB can run the clause for each window separately, create no node now. A clause further
  // up will include it in a per-window query.
  if (!needs_operator && plan_per_window(op)) {
    return std::nullopt;
  }
  // If the input is bounded, create no node yet, so that the clause and its inputs run as a single
  // DuckDB query. An aggregate must not be separated from its input, because a function such as
  // list() must see the row order that an ORDER BY in that input produces.
  const bool is_aggregate = op.type == LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY;
  if (!needs_operator && !is_unbounded(op) &&
      std::ranges::any_of(unplanned_inputs, [&](LogicalOperator* child) {
        return is_aggregate || !plan_per_window(*child);
      })) {
    return std::nullopt;
  }
  // The clause cannot share a DuckDB query with its inputs. Run each input as a DuckDB query of its
  // own, and then try again to implement the clause as a streaming operator over their results.
  for (LogicalOperator* const input : unplanned_inputs) {
    outputs_[input] = make_query_node(*input);
  }
  auto output = unplanned_inputs.empty() ? std::nullopt : try_plan_append_only(op);
  if (output || (!unplanned_inputs.empty() && plan_per_window(op))) {
    return output;
  }
  output = try_plan_blocking(op);
  if (output || !is_unbounded(op)) {
    return output;
  }
  // The clause needs an operator that takes all its inputs as streams. Turn each ordinary table
  // among them into a query node, which emits the table's rows once and then ends.
  for (LogicalOperator* const input : inputs_of(op)) {
    if (!outputs_.contains(input)) {
      outputs_[input] = make_query_node(*input);
    }
  }
  output = op.type == LogicalOperatorType::LOGICAL_UNION ? try_plan_append_only(op) : std::nullopt;
  return output ? output : plan_updating(op);
}

std::optional<Planner::NodeOutput> Planner::try_plan_append_only(LogicalOperator& op) {
  using enum LogicalOperatorType;
  const std::vector<LogicalOperator*> inputs = inputs_of(op);
  const auto first = inputs.empty() ? outputs_.end() : outputs_.find(inputs[0]);
  // A stateless operator handles a retraction by computing the same output row again. That is
  // impossible with a volatile expression such as now(), so such a clause needs an operator that
  // stores its results.
  if (const auto outputs = outputs_below(op);
      is_volatile(op) &&
      std::ranges::any_of(outputs, [](const NodeOutput* below) { return below->is_updating(); })) {
    return std::nullopt;
  }
  switch (op.type) {
    case LOGICAL_GET: return plan_source(op.Cast<duckdb::LogicalGet>());
    case LOGICAL_FILTER: return plan_filter(op.Cast<duckdb::LogicalFilter>(), first->second);
    case LOGICAL_PROJECTION:
      return plan_projection(op.Cast<duckdb::LogicalProjection>(), first->second);
    case LOGICAL_UNNEST: {
      auto output = plan_panes(op.Cast<duckdb::LogicalUnnest>(), first->second);
      if (output) {
        return output;
      }
      return plan_lookup(op, "unnest " + format_expressions(op.expressions));
    }
    case LOGICAL_AGGREGATE_AND_GROUP_BY:
      return plan_aggregate(op.Cast<duckdb::LogicalAggregate>(), first->second);
    case LOGICAL_UNION: return plan_union(op.Cast<duckdb::LogicalSetOperation>());
    case LOGICAL_DELIM_JOIN:
      if (inputs.size() != 1 || !is_linear(op, 0)) {
        return std::nullopt;
      }
      return plan_lookup(op, describe_join(op));
    case LOGICAL_COMPARISON_JOIN:
      if (time_columns_.joins_by_window(op.Cast<duckdb::LogicalComparisonJoin>())) {
        return std::nullopt;
      }
      return plan_join(op);
    case LOGICAL_ASOF_JOIN:
    case LOGICAL_ANY_JOIN:
    case LOGICAL_CROSS_PRODUCT: return plan_join(op);
    default: return std::nullopt;
  }
}

std::optional<Planner::NodeOutput> Planner::try_plan_blocking(LogicalOperator& op) {
  const std::vector<NodeOutput*> outputs = outputs_below(op);
  if (std::ranges::any_of(outputs, [](const NodeOutput* below) { return below->is_updating(); })) {
    return std::nullopt;
  }
  switch (op.type) {
    case LogicalOperatorType::LOGICAL_WINDOW:
    case LogicalOperatorType::LOGICAL_ORDER_BY: return plan_over(op);
    case LogicalOperatorType::LOGICAL_LIMIT: return plan_limit(op.Cast<duckdb::LogicalLimit>());
    // A join on window bounds normally runs as one DuckDB query per window. If that is impossible,
    // for example because the two windows differ in size, it is planned here as an ordinary join.
    case LogicalOperatorType::LOGICAL_COMPARISON_JOIN: return plan_join(op);
    default: return std::nullopt;
  }
}

Planner::NodeOutput Planner::plan_source(duckdb::LogicalGet& scan, bool as_versions) {
  const ConnectorTable& table = *stream_of(scan, tables_);
  PlanNode node;
  node.kind = PlanNode::Kind::kSource;
  node.table = node.text = table.name;
  const size_t source_node = add_node(std::move(node), "source " + table.name);
  auto& used = used_columns_[table.name];
  used.resize(table.columns.size());
  NodeOutput output{0, scan.GetColumnBindings(), scan.types};
  Expressions columns;
  for (size_t i = 0; i < output.columns.size(); ++i) {
    const auto& index = scan.GetColumnIndex(output.columns[i]);
    // count(*) needs no column, so DuckDB scans a placeholder ("virtual") column. Supply NULL.
    if (index.IsVirtualColumn()) {
      columns.push_back(constant(duckdb::Value(output.types[i])));
      continue;
    }
    const size_t column = index.GetPrimaryIndex();
    used[column] = true;
    columns.push_back(reference(output.types[i], column));
    if (table.columns[column].name == table.event_time) {
      time_columns_.set(output.columns[i], {TimeColumn::Kind::kEventTime, table.retention, 0});
    }
  }
  if (as_versions) {
    add_version_columns(scan, output, columns);
  }
  if (!table.is_changelog || as_versions) {
    output.node = add_map(source_node, {}, std::move(columns), "columns");
    return output;
  }
  if (table.is_view) {  // a view emits retractions itself, so it needs no upsert node
    columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
    output = as_updating(output);
    clear_time_columns(output);
    output.node = add_map(source_node, {}, std::move(columns), "columns");
    return output;
  }
  // Rows of this table replace or delete earlier rows with the same key. The upsert node for that
  // needs the key columns and the deletion flag, even if the query does not use them.
  NodeOutput rows = output;
  for (size_t column = 0; column + 1 < table.columns.size(); ++column) {
    if (std::count(table.key.begin(), table.key.end(), table.columns[column].name) > 0) {
      used[column] = true;
      rows.find_or_add_column(synthetic_column(1 + column), scan.returned_types[column]);
      columns.push_back(reference(rows.types.back(), column));
    }
  }
  used.back() = true;
  columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
  rows.node = add_map(source_node, {}, std::move(columns), "columns");
  rows = plan_upsert(table, as_updating(rows));
  output = as_updating(output);
  clear_time_columns(output);
  columns.clear();
  for (const auto& column_ref : bindings_of(output)) {
    columns.push_back(resolve(*column_ref, rows));
  }
  output.node = add_map(rows.node, {}, std::move(columns), "columns");
  return output;
}

void Planner::add_version_columns(duckdb::LogicalGet& scan, NodeOutput& output,
                                  Expressions& columns) {
  const ConnectorTable& table = *stream_of(scan, tables_);
  used_columns_[versions_table(table.name)] = {true};
  for (const size_t column : unread_key_columns(scan, table)) {
    used_columns_[table.name][column] = true;
    output.find_or_add_column(synthetic_column(2'000'000 + column), scan.returned_types[column]);
    columns.push_back(reference(output.types.back(), column));
  }
  const auto time = std::ranges::find(table.columns, table.event_time, &ColumnSpec::name);
  columns.push_back(
      reference(duckdb::LogicalType::TIMESTAMP, static_cast<size_t>(time - table.columns.begin())));
  columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
  output.find_or_add_column(version_time(), duckdb::LogicalType::TIMESTAMP);
  output.find_or_add_column(version_is_deletion(), duckdb::LogicalType::BOOLEAN);
  time_columns_.set(version_time(), {TimeColumn::Kind::kEventTime, table.retention, 0});
}

Planner::NodeOutput Planner::plan_filter(duckdb::LogicalFilter& op, NodeOutput& input) {
  expand_panes_if_needed(op.expressions, op.GetColumnBindings(), input);
  Expressions conditions;
  for (const auto& condition : op.expressions) {
    if (const auto* const time = null_time_filter_column(*condition)) {
      input = drop_null_times(input, *time);
    } else {
      conditions.push_back(resolve(*condition, input));
    }
  }
  const std::string text =
      conditions.empty() ? "columns" : "where " + format_expressions(op.expressions);
  NodeOutput output{0, op.GetColumnBindings(), op.types};
  if (input.is_updating()) {
    output = as_updating(output);
  }
  Expressions columns;
  for (const auto& column_ref : bindings_of(output)) {
    columns.push_back(resolve(*column_ref, input));
  }
  output.node = add_map(input.node, std::move(conditions), std::move(columns), text);
  return output;
}

Planner::NodeOutput Planner::drop_null_times(NodeOutput input, const duckdb::ColumnBinding& time) {
  PlanNode node;
  node.kind = PlanNode::Kind::kDropNullTime;
  node.text = "rows with a time";
  node.inputs = {input.node};
  node.time_columns = {input.find_or_add_column(time, duckdb::LogicalType::TIMESTAMP)};
  node.is_updating = input.is_updating();
  const std::string signature = str_format("timed {} {}", input.node, node.time_columns[0]);
  input.node = add_node(std::move(node), signature);
  return input;
}

Planner::NodeOutput Planner::plan_projection(duckdb::LogicalProjection& op, NodeOutput& input) {
  expand_panes_if_needed(op.expressions, {}, input);
  const auto call = std::ranges::find_if(
      op.expressions, [](const auto& item) { return session_of(*item).has_value(); });
  const auto session = call == op.expressions.end() ? std::nullopt : session_of(**call);
  const size_t session_start_column = session ? add_session(*session, input) : 0;
  NodeOutput output{0, op.GetColumnBindings(), op.types};
  Expressions columns;
  for (size_t i = 0; i < op.expressions.size(); ++i) {
    const Expression& expression = *op.expressions[i];
    if (const auto bound = session_of(expression)) {
      columns.push_back(
          reference(output.types[i],
                    session_start_column + (bound->kind == TimeColumn::Kind::kWindowEnd ? 1 : 0)));
      time_columns_.set(output.columns[i], {bound->kind, 0, 0});
      continue;
    }
    columns.push_back(resolve(expression, input));
    if (session && expression.Equals(session->key)) {
      time_columns_.set(output.columns[i], {TimeColumn::Kind::kSessionKey, 0, 0});
    } else if (const auto time = time_columns_.find(expression)) {
      // A session operator buffers rows until their session ends. By then, the timestamps in these
      // rows may be behind the watermark, so later windows cannot be based on them.
      time_columns_.set(output.columns[i],
                        session ? TimeColumn{TimeColumn::Kind::kDelayedEventTime, 0, 0} : *time);
    }
  }
  if (input.is_updating()) {
    output = as_updating(output);
    columns.push_back(std::move(columns_of(input).back()));
  }
  output.node =
      add_map(input.node, {}, std::move(columns), "select " + format_expressions(op.expressions));
  return output;
}

// Recognizes the UNNEST by which hop() would copy a row into each of its sliding windows. The row
// is instead tagged with its pane (a slice as long as the slide), so that it is aggregated once and
// not once per window. Returns nullopt for any other UNNEST.
std::optional<Planner::NodeOutput> Planner::plan_panes(duckdb::LogicalUnnest& op,
                                                       NodeOutput& input) {
  if (op.expressions.size() != 1) {
    return std::nullopt;
  }
  const auto& list = *op.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  auto time = time_columns_.find(list);
  if (!time || !time->is_window_bound()) {
    return std::nullopt;
  }
  // hop() normally only tags a row with its time slice (pane), instead of copying it into each
  // window. A row can have only one tag, so first make the copies for an earlier hop().
  expand_panes(input);
  NodeOutput output{0, op.GetColumnBindings(), op.types};
  time->window_id = output.columns.back().ToString();
  Expressions columns = columns_of(input);
  columns.push_back(resolve(*list.Cast<duckdb::BoundFunctionExpression>().GetChildren()[0], input));
  time_columns_.set(output.columns.back(), *time);
  output.node = add_map(input.node, {}, std::move(columns), "panes");
  return output;
}

std::optional<Planner::NodeOutput> Planner::plan_union(duckdb::LogicalSetOperation& op) {
  std::vector<NodeOutput> inputs;
  for (NodeOutput* const input : outputs_below(op)) {
    expand_panes(*input);
    inputs.push_back(*input);
  }
  if (!op.setop_all || inputs.size() != op.children.size()) {
    return std::nullopt;
  }
  const bool is_updating =
      std::ranges::any_of(inputs, [](const NodeOutput& branch) { return branch.is_updating(); });
  std::vector<size_t> nodes;
  for (const NodeOutput& input : inputs) {
    Expressions columns = columns_of(input);
    columns.push_back(constant(duckdb::Value(false)));
    if (is_updating && !input.is_updating()) {
      nodes.push_back(add_map(input.node, {}, std::move(columns), "rows that stay"));
    } else {
      nodes.push_back(input.node);
    }
  }
  NodeOutput output{add_union(nodes), op.GetColumnBindings(), op.types};
  clear_time_columns(output);
  if (is_updating) {
    return as_updating(output);
  }
  // A column of the union is a time column only if all inputs agree on its kind (such as event time
  // or window end) and on the window size.
  for (size_t i = 0; i < output.columns.size(); ++i) {
    auto time = time_columns_.find(inputs[0].columns[i]);
    // Session bounds become ordinary columns. Each input emits its sessions at different times, so
    // an operator after the union could not tell when it has all rows of a session.
    bool keeps_time =
        time && !time->is_session_bound() && time->kind != TimeColumn::Kind::kSessionKey;
    for (size_t input = 1; keeps_time && input < inputs.size(); ++input) {
      const auto other = time_columns_.find(inputs[input].columns[i]);
      keeps_time = other && other->kind == time->kind && other->size == time->size;
      if (keeps_time) {
        time->window_id += other->window_id;
      }
      time->is_sliding |= keeps_time && other->is_sliding;
    }
    if (keeps_time) {
      time_columns_.set(output.columns[i], *time);
    }
  }
  return output;
}

size_t Planner::add_union(const std::vector<size_t>& inputs) {
  PlanNode node;
  node.kind = PlanNode::Kind::kUnion;
  node.text = "union all";
  node.inputs = inputs;
  std::string signature = "union";
  for (const size_t input : inputs) {
    signature += " " + std::to_string(input);
  }
  return add_node(std::move(node), signature);
}

void Planner::clear_time_columns(const NodeOutput& output) {
  for (size_t i = 0; i < output.columns.size(); ++i) {
    if (output.types[i] == duckdb::LogicalType::TIMESTAMP ||
        time_columns_.find(output.columns[i])) {
      time_columns_.set(output.columns[i], {TimeColumn::Kind::kDelayedEventTime, 0, 0});
    }
  }
}

void Planner::expand_panes(NodeOutput& output) {
  PlanNode node;
  node.kind = PlanNode::Kind::kExpandPanes;
  node.text = "a row for each window";
  WindowSpec window;
  for (size_t i = 0; i < output.columns.size(); ++i) {
    if (auto time = time_columns_.find(output.columns[i]); time && time->is_pane_bound()) {
      node.time_columns.push_back(i);
      window = {time->size, time->slide, i, 0};
      time->slide = time->size;
      time_columns_.set(output.columns[i], *time);
    }
  }
  if (node.time_columns.empty()) {
    return;
  }
  node.inputs = {output.node};
  node.windows = {window};
  output.node =
      add_node(std::move(node), str_format("expand {}{}", output.node, signature_of(window)));
}

void Planner::expand_panes_if_needed(const Expressions& computed,
                                     const duckdb::vector<duckdb::ColumnBinding>& forwarded,
                                     NodeOutput& input) {
  const auto is_pane_bound = [&](const auto& column) {
    const auto time = time_columns_.find(column);
    return time && time->is_pane_bound();
  };
  const bool forwards_pane = std::ranges::any_of(forwarded, is_pane_bound) ||
                             std::ranges::any_of(computed, [&](const auto& expression) {
                               return is_pane_bound(*expression);
                             });
  if (!forwards_pane || std::ranges::any_of(computed, [&](const auto& expression) {
        return time_columns_.computes_with_pane(*expression);
      })) {
    expand_panes(input);
  }
}

size_t Planner::add_map(size_t input, Expressions conditions, Expressions columns,
                        std::string text) {
  std::string signature = str_format("map {} if {} then {}", input, format_expressions(conditions),
                                     format_expressions(columns));
  // Nodes with equal signatures are shared. Add the types, because constants of different types can
  // have the same text.
  for (const auto& column : columns) {
    signature += " " + column->GetReturnType().ToString();
  }
  PlanNode node;
  node.kind = PlanNode::Kind::kMap;
  node.inputs = {input};
  node.text = std::move(text);
  node.map = std::make_shared<FilterProject>(
      std::make_unique<FilterProject::Body>(context_, std::move(conditions), std::move(columns)));
  return add_node(std::move(node), signature);
}

size_t Planner::add_node(PlanNode node, const std::string& signature) {
  const auto [entry, is_new] = node_by_signature_.emplace(signature, nodes_.size());
  if (is_new) {
    nodes_.push_back(std::move(node));
  }
  return entry->second;
}

duckdb::unique_ptr<Expression> Planner::resolve(const Expression& expression,
                                                const NodeOutput& input) const {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::VisitExpressionMutable<duckdb::BoundColumnRefExpression>(
      copy, [&](duckdb::BoundColumnRefExpression& column, duckdb::unique_ptr<Expression>& slot) {
        const auto found = std::find(input.columns.begin(), input.columns.end(), column.Binding());
        if (found == input.columns.end()) {
          throw duckdb::BinderException(
              "this subquery cannot refer to the enclosing query. Rewrite it as a join");
        }
        slot =
            reference(column.GetReturnType(), static_cast<size_t>(found - input.columns.begin()));
      });
  return copy;
}

Planner::Expressions Planner::columns_of(const NodeOutput& output) {
  Expressions columns;
  for (size_t i = 0; i < output.types.size(); ++i) {
    columns.push_back(reference(output.types[i], i));
  }
  return columns;
}

Planner::Expressions Planner::bindings_of(const NodeOutput& output) {
  Expressions column_refs;
  for (size_t i = 0; i < output.types.size(); ++i) {
    column_refs.push_back(
        duckdb::make_uniq<duckdb::BoundColumnRefExpression>(output.types[i], output.columns[i]));
  }
  return column_refs;
}

Planner::Expressions Planner::bindings_of(LogicalOperator& op) {
  return bindings_of({0, op.GetColumnBindings(), op.types});
}

Planner::NodeOutput Planner::as_updating(NodeOutput output) {
  output.find_or_add_column(synthetic_column(0), duckdb::LogicalType::BOOLEAN);
  return output;
}

size_t Planner::NodeOutput::find_or_add_column(const duckdb::ColumnBinding& column,
                                               const duckdb::LogicalType& type) {
  const auto number =
      static_cast<size_t>(std::find(columns.begin(), columns.end(), column) - columns.begin());
  if (number == columns.size()) {
    columns.push_back(column);
    types.push_back(type);
  }
  return number;
}

// GROUP BY becomes three nodes: a map that arranges keys, arguments, filters and the window time,
// the aggregation itself, and a map that restores the column order of the clause.
namespace {

// Returns true if the state of the function can be serialized and merged. Other functions need all
// rows, so the rows are buffered and aggregated by an ordinary DuckDB query. last() is excluded
// because merging its states keeps the first value.
bool is_mergeable(const duckdb::BoundAggregateExpression& call) {
  const auto& function = call.Function();
  return !call.GetOrderBys() && function.GetName() != "last" &&
         function.HasGetStateTypeCallback() && !function.HasStateDestructorCallback();
}

}  // namespace

std::optional<Planner::NodeOutput> Planner::plan_aggregate(duckdb::LogicalAggregate& aggregate,
                                                           NodeOutput& input) {
  if (input.is_updating() || aggregate.grouping_sets.size() > 1 ||
      !aggregate.grouping_functions.empty() ||
      !std::ranges::all_of(aggregate.expressions, [](const auto& call) {
        return is_mergeable(call->template Cast<duckdb::BoundAggregateExpression>());
      })) {
    return std::nullopt;
  }
  choose_window(aggregate, input);
  auto aggregation = std::make_shared<GroupBySpec>(GroupBySpec{context_, {}, {}, {}, {}, false});
  Expressions projections = project_keys(aggregate, input, *aggregation);
  project_arguments(aggregate, input, *aggregation, projections);

  PlanNode node;
  node.kind = PlanNode::Kind::kAggregate;
  node.aggregation = aggregation;
  node.windows.emplace_back();
  // `is_per_watermark`: the GROUP BY has a window bound, so each group completes at one watermark.
  // The loop below overwrites this for a tumbling or sliding window.
  node.windows[0].is_per_watermark = time_columns_.includes_window_bound(aggregate.groups);
  for (const auto& group : aggregate.groups) {
    if (const auto time = window_of(*group)) {
      node.windows[0] = {time->size, time->slide, projections.size(),
                         time->kind == TimeColumn::Kind::kWindowEnd ? time->size : 0};
      projections.push_back(resolve(*group, input));
      break;
    }
  }
  node.step.definition = define_aggregate(aggregate, node.windows[0]);
  node.text = "group by";
  for (const auto& expressions : {&aggregate.groups, &aggregate.expressions}) {
    for (const auto& expression : *expressions) {
      node.text += (node.text.back() == 'y' ? " " : ", ") + expression->ToString();
    }
  }
  const size_t source_node = add_map(input.node, {}, std::move(projections), "keys and arguments");
  const std::string signature =
      str_format("aggregate {} {}{}", source_node, node.text, signature_of(node.windows[0]));
  node.inputs = {source_node};
  // Without a window, unbounded input never completes a group, so the node emits running totals.
  if (!node.windows[0].is_timed() && !node.windows[0].is_per_watermark && is_unbounded(aggregate)) {
    node.kind = PlanNode::Kind::kUpdatingAggregate;
    node.windows.clear();
    node.is_updating = true;
    node.is_global = aggregation->has_no_group_by;
    node.codecs = codecs_of(*aggregation);
    node.ttls = {ttl_of(source_node)};
    if (node.is_global) {
      disable_state_ttl(node, std::ranges::any_of(aggregation->functions, [](const auto& call) {
                          return call->IsDistinct();
                        }));
    }
    while (node.keys.size() < aggregation->keys.size()) {
      node.keys.push_back(node.keys.size());
    }
  }
  return project_result(aggregate, add_node(std::move(node), signature), aggregation->keys.size());
}

std::string Planner::define_aggregate(const duckdb::LogicalAggregate& aggregate,
                                      const WindowSpec& window) const {
  std::string text = "group by";
  for (const auto& group : aggregate.groups) {
    text += window_of(*group) ? "" : " " + describer_.key_text_of(*group) + ",";
  }
  for (const auto& call : aggregate.expressions) {
    text += " " + describer_.text_of(*call);
    for (const auto& argument : call->Cast<duckdb::BoundAggregateExpression>().GetChildren()) {
      text += " " + argument->GetReturnType().ToString();
    }
  }
  return text + describe_window(window);
}

// If GROUP BY names several windows, the shortest one decides when a group is complete, and the
// bounds of the others become ordinary keys.
//
// This function also decides how to handle a sliding window. Preferably, each row is aggregated
// once, into a pane (a slice that several windows share). That works only if the sliding window is
// the shortest and no aggregate function reads its bounds. Otherwise each row is first copied into
// all of its windows.
void Planner::choose_window(const duckdb::LogicalAggregate& aggregate, NodeOutput& input) {
  expand_panes_if_needed(aggregate.groups, {}, input);
  std::optional<TimeColumn> shortest;
  for (const auto& group : aggregate.groups) {
    const auto time = window_of(*group);
    if (time && (!shortest || time->size < shortest->size)) {
      shortest = time;
    }
  }
  if (!shortest) {
    return;
  }
  if (!shortest->is_pane_bound() ||
      std::ranges::any_of(aggregate.expressions, [this](const auto& call) {
        return time_columns_.computes_with_pane(*call);
      })) {
    expand_panes(input);
  }
  time_columns_.keep_only_window(shortest->window_id, input.columns);
}

// If this GROUP BY expression is the start or end of a tumbling or sliding window, returns that
// window. The start or end of a session counts as an ordinary key, because all rows of a session
// arrive together.
std::optional<TimeColumn> Planner::window_of(const duckdb::Expression& group) const {
  const auto time = time_columns_.find(group);
  if (time && time->is_window_bound() && !time->is_session_bound()) {
    return time;
  }
  return std::nullopt;
}

Planner::Expressions Planner::project_keys(const duckdb::LogicalAggregate& aggregate,
                                           const NodeOutput& input,
                                           GroupBySpec& aggregation) const {
  Expressions keys;
  for (const auto& group : aggregate.groups) {
    if (!window_of(*group)) {
      aggregation.keys.push_back(group->GetReturnType());
      keys.push_back(resolve(*group, input));
    }
  }
  if (keys.empty()) {
    aggregation.has_no_group_by = aggregate.groups.empty();
    aggregation.is_global = true;
    aggregation.keys.push_back(duckdb::LogicalType::TINYINT);
    keys.push_back(duckdb::make_uniq<duckdb::BoundConstantExpression>(duckdb::Value::TINYINT(0)));
  }
  return keys;
}

void Planner::project_arguments(const duckdb::LogicalAggregate& aggregate, const NodeOutput& input,
                                GroupBySpec& aggregation, Expressions& projections) const {
  for (const auto& call : aggregate.expressions) {
    for (const auto& argument : call->Cast<duckdb::BoundAggregateExpression>().GetChildren()) {
      aggregation.arguments.push_back(argument->GetReturnType());
      projections.push_back(resolve(*argument, input));
    }
  }
  for (const auto& expression : aggregate.expressions) {
    auto call = duckdb::unique_ptr_cast<duckdb::Expression, duckdb::BoundAggregateExpression>(
        expression->Copy());
    if (call->GetFilter()) {
      projections.push_back(resolve(*call->GetFilter(), input));
      call->GetFilterMutable() =
          reference(duckdb::LogicalType::BOOLEAN, aggregation.arguments.size());
      aggregation.arguments.push_back(duckdb::LogicalType::BOOLEAN);
    }
    aggregation.result_types.push_back(call->GetReturnType());
    aggregation.functions.push_back(std::move(call));
  }
}

Planner::NodeOutput Planner::project_result(duckdb::LogicalAggregate& aggregate, size_t node,
                                            size_t key_count) {
  NodeOutput output{0, aggregate.GetColumnBindings(), aggregate.types};
  Expressions columns;
  size_t key = 0;
  clear_time_columns(output);
  // The output columns are: keys, aggregates, window start (at index `window_start_column`), window
  // end.
  const size_t window_start_column = key_count + aggregate.expressions.size();
  for (size_t i = 0; i < aggregate.groups.size(); ++i) {
    auto time = window_of(*aggregate.groups[i]);
    if (!time) {
      columns.push_back(reference(output.types[i], key++));
      const auto session = time_columns_.find(*aggregate.groups[i]);
      if (session && !nodes_[node].is_updating &&
          (session->is_session_bound() || session->kind == TimeColumn::Kind::kSessionKey)) {
        time_columns_.set(output.columns[i], *session);
      }
      continue;
    }
    columns.push_back(
        reference(output.types[i],
                  window_start_column + (time->kind == TimeColumn::Kind::kWindowEnd ? 1 : 0)));
    time->slide = time->size;  // after the aggregation, the column names a whole window, not a pane
    time_columns_.set(output.columns[i], *time);
  }
  for (size_t i = 0; i < aggregate.expressions.size(); ++i) {
    columns.push_back(reference(output.types[aggregate.groups.size() + i], key_count + i));
  }
  if (nodes_[node].is_updating) {
    columns.push_back(reference(duckdb::LogicalType::BOOLEAN, window_start_column));
    output = as_updating(output);
  }
  output.node = add_map(node, {}, std::move(columns), "groups");
  return output;
}

// In the query
//
//   FROM counts JOIN (SELECT max(n) AS most, window_end FROM counts GROUP BY window_end) AS top
//     ON counts.window_end = top.window_end AND counts.n >= top.most
//
// only the rows with the largest count in each window matter. Rows with smaller counts do not
// affect max(), and the join drops them. This function detects that pattern, so that the
// aggregation `counts` can omit such rows. A window may have millions of them.
void Planner::find_max_filter(const duckdb::LogicalOperator& op) {
  using Type = duckdb::ExpressionType;
  if (outputs_.contains(&op)) {
    return;
  }
  for (const auto& child : op.children) {
    find_max_filter(*child);
  }
  if (op.type != duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    return;
  }
  const auto& join = op.Cast<duckdb::LogicalComparisonJoin>();
  for (const duckdb::JoinCondition& condition : join.conditions) {
    if (join.join_type != duckdb::JoinType::INNER || !condition.IsComparison()) {
      continue;
    }
    const Type type = condition.GetComparisonType();
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_GREATERTHANOREQUALTO) {
      record_max_filter(join, condition.GetLHS(), condition.GetRHS());
    }
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_LESSTHANOREQUALTO) {
      record_max_filter(join, condition.GetRHS(), condition.GetLHS());
    }
  }
}

void Planner::record_max_filter(const duckdb::LogicalComparisonJoin& join,
                                const duckdb::Expression& value,
                                const duckdb::Expression& largest) {
  const auto value_origin = origin_of(value);
  const auto maximum = origin_of(largest);
  // Dropping the rows below the maximum is safe only if the join reads both inputs directly from
  // streaming nodes. A clause in between, such as LIMIT, might depend on those rows.
  const bool is_direct = std::ranges::all_of(
      join.children, [this](const auto& child) { return outputs_.contains(child.get()); });
  if (is_direct && value_origin && maximum && is_maximum(*maximum, *value_origin) &&
      joins_on_window_bound(join, value_origin->node, maximum->node) &&
      count_consumers(value_origin->node) == 2) {
    nodes_[value_origin->node].max_filter_column = value_origin->column;
  }
}

// A helper of find_max_filter(). Returns true if the column `value` is the result of a windowed
// count(), and the column `largest` is max(value) for each window.
bool Planner::is_maximum(const NodeColumn& largest, const NodeColumn& value) const {
  const PlanNode& max_node = nodes_[largest.node];
  const PlanNode& count_node = nodes_[value.node];
  if (max_node.kind != PlanNode::Kind::kAggregate ||
      count_node.kind != PlanNode::Kind::kAggregate || !count_node.windows[0].is_timed() ||
      !max_node.windows[0].is_timed()) {
    return false;
  }
  const GroupBySpec& spec = *max_node.aggregation;
  const size_t function = value.column - count_node.aggregation->keys.size();
  const auto function_name = [](const GroupBySpec& aggregation, size_t number) {
    return aggregation.functions[number]->Function().GetName().GetIdentifierName();
  };
  const auto window = origin_of(max_node.inputs[0], max_node.windows[0].column);
  // Only count() qualifies: rows_with_max(), which drops the smaller rows, needs a non-NULL BIGINT.
  return spec.is_global && spec.functions.size() == 1 && largest.column == 1 &&
         function_name(spec, 0) == "max" && !spec.functions[0]->GetFilter() &&
         origin_of(max_node.inputs[0], 1) == value && window && window->node == value.node &&
         function < count_node.aggregation->functions.size() &&
         (function_name(*count_node.aggregation, function) == "count" ||
          function_name(*count_node.aggregation, function) == "count_star");
}

// True if the join requires the aggregation nodes `first_node` and `second_node` to have the same
// window start or the same window end.
bool Planner::joins_on_window_bound(const duckdb::LogicalComparisonJoin& join, size_t first_node,
                                    size_t second_node) const {
  const auto window_bound_number = [&](const std::optional<NodeColumn>& column, size_t node) {
    const GroupBySpec& aggregation = *nodes_[node].aggregation;
    const size_t window_start_column = aggregation.keys.size() + aggregation.result_types.size();
    return column && column->node == node && column->column >= window_start_column
               ? column->column - window_start_column + 1
               : 0;
  };
  return std::ranges::any_of(join.conditions, [&](const auto& condition) {
    if (!condition.IsComparison() ||
        condition.GetComparisonType() != duckdb::ExpressionType::COMPARE_EQUAL) {
      return false;
    }
    const auto left = origin_of(condition.GetLHS());
    const auto right = origin_of(condition.GetRHS());
    return (window_bound_number(left, first_node) > 0 &&
            window_bound_number(left, first_node) == window_bound_number(right, second_node)) ||
           (window_bound_number(left, second_node) > 0 &&
            window_bound_number(left, second_node) == window_bound_number(right, first_node));
  });
}

std::optional<Planner::NodeColumn> Planner::origin_of(size_t node, size_t column) const {
  while (nodes_[node].kind == PlanNode::Kind::kMap) {
    const auto input_column = nodes_[node].map->source_column(column);
    if (!input_column) {
      return std::nullopt;
    }
    node = nodes_[node].inputs[0];
    column = *input_column;
  }
  return NodeColumn{node, column};
}

std::optional<Planner::NodeColumn> Planner::origin_of(const duckdb::Expression& column) const {
  if (column.GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return std::nullopt;
  }
  const auto binding = column.Cast<duckdb::BoundColumnRefExpression>().Binding();
  for (const NodeOutput* const scan : final_query_inputs_) {
    const auto found = std::find(scan->columns.begin(), scan->columns.end(), binding);
    if (found != scan->columns.end()) {
      return origin_of(scan->node, static_cast<size_t>(found - scan->columns.begin()));
    }
  }
  return std::nullopt;
}

// Counts the nodes and query inputs that consume this node's rows, directly or through projections.
size_t Planner::count_consumers(size_t node) const {
  const auto comes_from_node = [&](size_t input) {
    while (nodes_[input].kind == PlanNode::Kind::kMap) {
      input = nodes_[input].inputs[0];
    }
    return input == node;
  };
  size_t uses = 0;
  for (const PlanNode& consumer : nodes_) {
    if (consumer.kind != PlanNode::Kind::kMap) {
      uses += static_cast<size_t>(std::ranges::count_if(consumer.inputs, comes_from_node));
    }
  }
  for (const NodeOutput* const scan : final_query_inputs_) {
    if (comes_from_node(scan->node)) {
      ++uses;
    }
  }
  return uses;
}

// The next functions turn subplans into query nodes. A query node buffers its input, and runs an
// ordinary DuckDB query over each window, or over the whole input at its end.
namespace {

// Returns the ORDER BY that determines the row order of this clause, or null.
duckdb::LogicalOperator* find_order_by(duckdb::LogicalOperator& op) {
  using enum duckdb::LogicalOperatorType;
  if (op.type == LOGICAL_PROJECTION || op.type == LOGICAL_FILTER) {
    return find_order_by(*op.children[0]);
  }
  return op.type == LOGICAL_ORDER_BY ? &op : nullptr;
}

// Returns true if the clause is the row_number() that DuckDB adds to identify outer rows when a
// subquery is correlated on a nested value, such as a list. These numbers only have to be unique
// within one run of the query.
bool is_row_id_for(duckdb::LogicalOperator& op, const duckdb::LogicalComparisonJoin& join) {
  if (op.type != duckdb::LogicalOperatorType::LOGICAL_WINDOW || op.expressions.size() != 1 ||
      op.expressions[0]->GetExpressionType() != duckdb::ExpressionType::WINDOW_ROW_NUMBER ||
      join.conditions.size() != 1) {
    return false;
  }
  const auto& call = op.expressions[0]->Cast<duckdb::BoundWindowExpression>();
  const auto column = as_shifted_column(join.conditions[0].GetLHS());
  return call.Partitions().empty() && call.OrderBy().empty() && column &&
         column->column == op.GetColumnBindings().back();
}

// Makes the clause output all columns of its inputs, including those that the planner has added.
void clear_projection_maps(duckdb::LogicalOperator& op) {
  using enum duckdb::LogicalOperatorType;
  switch (op.type) {
    case LOGICAL_FILTER: op.Cast<duckdb::LogicalFilter>().projection_map.clear(); break;
    case LOGICAL_ORDER_BY: op.Cast<duckdb::LogicalOrder>().projection_map.clear(); break;
    case LOGICAL_COMPARISON_JOIN:
    case LOGICAL_DELIM_JOIN:
    case LOGICAL_ASOF_JOIN:
    case LOGICAL_ANY_JOIN:
      static_cast<duckdb::LogicalJoin&>(op).left_projection_map.clear();
      static_cast<duckdb::LogicalJoin&>(op).right_projection_map.clear();
      break;
    default: break;
  }
}

}  // namespace

const ConnectorTable* stream_of(const duckdb::LogicalOperator& op,
                                const std::map<std::string, ConnectorTable>& streams) {
  if (op.type != duckdb::LogicalOperatorType::LOGICAL_GET) {
    return nullptr;
  }
  const auto entry = op.Cast<duckdb::LogicalGet>().GetTable();
  if (!entry) {
    return nullptr;
  }
  return find_stream(streams, *entry);
}

bool reads_changelog(const duckdb::LogicalOperator& op,
                     const std::map<std::string, ConnectorTable>& streams) {
  const ConnectorTable* const table = stream_of(op, streams);
  return (table != nullptr && table->is_changelog) ||
         std::ranges::any_of(op.children,
                             [&](const auto& child) { return reads_changelog(*child, streams); });
}

void refuse_row_ids(const duckdb::LogicalOperator& op,
                    const std::map<std::string, ConnectorTable>& streams) {
  if (const ConnectorTable* const table = stream_of(op, streams)) {
    for (const auto& column : op.Cast<duckdb::LogicalGet>().GetColumnIds()) {
      if (column.IsVirtualColumn()) {
        throw duckdb::BinderException(
            "%s is a stream, whose rows have no rowid. Use one of its columns", table->name);
      }
    }
  }
  for (const auto& child : op.children) {
    refuse_row_ids(*child, streams);
  }
}

std::vector<duckdb::LogicalOperator*> Planner::inputs_of(duckdb::LogicalOperator& op) const {
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_LIMIT) {
    if (duckdb::LogicalOperator* const order = find_order_by(*op.children[0])) {
      return {order->children[0].get()};
    }
  }
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN &&
      is_static(*op.children[1], {}, true)) {
    duckdb::LogicalOperator& left = *op.children[0];
    const bool has_row_ids = is_row_id_for(left, op.Cast<duckdb::LogicalComparisonJoin>());
    return {has_row_ids ? left.children[0].get() : &left};
  }
  std::vector<duckdb::LogicalOperator*> inputs;
  for (const auto& child : op.children) {
    inputs.push_back(child.get());
  }
  return inputs;
}

bool Planner::is_static(const duckdb::LogicalOperator& op, std::vector<duckdb::TableIndex> ctes,
                        bool is_correlated) const {
  using enum duckdb::LogicalOperatorType;
  switch (op.type) {
    case LOGICAL_GET: return stream_of(op, tables_) == nullptr;
    case LOGICAL_CTE_REF:
      return std::count(ctes.begin(), ctes.end(), op.Cast<duckdb::LogicalCTERef>().cte_index) > 0;
    case LOGICAL_DELIM_GET: return is_correlated && !outputs_.contains(&op);
    case LOGICAL_MATERIALIZED_CTE:
    case LOGICAL_RECURSIVE_CTE:
      ctes.push_back(static_cast<const duckdb::LogicalCTE&>(op).table_index);
      break;
    default: break;
  }
  for (size_t i = 0; i < op.children.size(); ++i) {
    const bool is_subquery = op.type == LOGICAL_DELIM_JOIN && i == 1;
    if (!is_static(*op.children[i], ctes, is_correlated || is_subquery)) {
      return false;
    }
  }
  return true;
}

bool Planner::is_unbounded(const duckdb::LogicalOperator& op) const {
  if (const ConnectorTable* const table = stream_of(op, tables_)) {
    return unbounded_tables_.contains(table->name);
  }
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_GET) {
    return outputs_.contains(&op);
  }
  return std::ranges::any_of(op.children,
                             [this](const auto& child) { return is_unbounded(*child); });
}

std::vector<Planner::NodeOutput*> Planner::outputs_below(const duckdb::LogicalOperator& op) {
  if (const auto found = outputs_.find(&op); found != outputs_.end()) {
    return {&found->second};
  }
  std::vector<NodeOutput*> outputs;
  for (const auto& child : op.children) {
    const std::vector<NodeOutput*> child_outputs = outputs_below(*child);
    outputs.append_range(child_outputs);
  }
  return outputs;
}

std::optional<Planner::PerWindowPlan> Planner::plan_per_window(duckdb::LogicalOperator& op) {
  const std::vector<NodeOutput*> inputs = outputs_below(op);
  for (NodeOutput* const input : inputs) {
    expand_panes(*input);
  }
  for (size_t i = 0; !inputs.empty() && i < inputs[0]->columns.size(); ++i) {
    const auto time = time_columns_.find(inputs[0]->columns[i]);
    if (auto found =
            time && time->is_window_bound() ? plan_per_window_by(*time, op) : std::nullopt) {
      return found;
    }
  }
  return std::nullopt;
}

std::optional<Planner::PerWindowPlan> Planner::plan_per_window_by(const TimeColumn& window,
                                                                  duckdb::LogicalOperator& op) {
  const std::vector<NodeOutput*> inputs = outputs_below(op);
  if (window.is_session_bound() && inputs.size() > 1) {
    // Sessions of different inputs end at different times, so no per-window query can combine them.
    return std::nullopt;
  }
  PerWindowPlan result{{}, time_columns_};
  for (const NodeOutput* const input : inputs) {
    const auto& columns = input->columns;
    const auto found = std::ranges::find_if(columns, [&](const auto& binding) {
      const auto time = result.time_columns.find(binding);
      return time && time->is_window_bound() && time->size == window.size &&
             (input != inputs[0] || time->window_id == window.window_id);
    });
    if (found == columns.end()) {
      return std::nullopt;
    }
    const TimeColumn time = *result.time_columns.find(*found);
    result.time_columns.keep_only_window(time.window_id, columns);
    result.windows.push_back({time.size, time.size, static_cast<size_t>(found - columns.begin()),
                              time.kind == TimeColumn::Kind::kWindowEnd ? time.size : 0,
                              time.is_session_bound()});
  }
  const auto is_input = [this](const auto& candidate) { return outputs_.contains(&candidate); };
  if (!result.time_columns.is_computable_per_window(op, is_input)) {
    return std::nullopt;
  }
  return result;
}

std::vector<const LogicalOperator*> Planner::unplanned_clauses(const LogicalOperator& op) const {
  std::vector<const LogicalOperator*> clauses = {&op};
  for (size_t i = 0; i < clauses.size(); ++i) {
    for (const auto& child : clauses[i]->children) {
      if (!outputs_.contains(child.get())) {
        clauses.push_back(child.get());
      }
    }
  }
  return clauses;
}

Planner::NodeOutput Planner::make_query_node(duckdb::LogicalOperator& op) {
  const std::optional<PerWindowPlan> per_window_plan = plan_per_window(op);
  QueryDraft draft = draft_query(op);
  PlanNode node;
  node.kind = PlanNode::Kind::kQuery;
  for (const NodeOutput& input : draft.inputs) {
    node.inputs.push_back(input.node);
    node.step.inputs.push_back(describer_.columns_of(input.columns, input.types));
  }
  if (per_window_plan) {
    node.windows = per_window_plan->windows;
  } else {
    node.windows = std::vector<WindowSpec>(std::max<size_t>(node.inputs.size(), 1));
  }
  node.text = "query\n" + draft.plan->ToString();
  node.step.view = describer_.view_of(op);
  if (node.inputs.empty()) {
    node.step.fixed_rows_query = describer_.fixed_rows_query(unplanned_clauses(op));
  } else {
    for (const LogicalOperator* const clause : unplanned_clauses(op)) {
      tracer_.add_keys(*clause, node.step.key);
    }
    node.step.definition = "rows" + describe_window(node.windows[0]);
    describer_.add_clauses(
        op, [this](const auto& clause) { return outputs_.contains(&clause); }, node.step);
  }
  node.query = compile_query(std::move(draft), bindings_of(op));
  const NodeOutput output{nodes_.size(), op.GetColumnBindings(), op.types};
  nodes_.push_back(std::move(node));
  clear_time_columns(output);
  for (const auto& column : output.columns) {
    const auto time = per_window_plan ? per_window_plan->time_columns.find(column) : std::nullopt;
    if (time && time->kind != TimeColumn::Kind::kEventTime && !time->is_nullable) {
      time_columns_.set(column, *time);
    }
  }
  return output;
}

Planner::QueryDraft Planner::draft_query(const duckdb::LogicalOperator& op) {
  QueryDraft draft;
  context_.RunFunctionInTransaction([&] { draft.plan = op.Copy(context_); });
  add_scans(op, draft.plan, draft);
  clear_projection_maps(*draft.plan);
  refuse_sessions(*draft.plan);
  return draft;
}

void Planner::add_scans(const duckdb::LogicalOperator& op,
                        duckdb::unique_ptr<duckdb::LogicalOperator>& copy, QueryDraft& draft) {
  const auto found = outputs_.find(&op);
  if (found == outputs_.end()) {
    for (size_t i = 0; i < op.children.size(); ++i) {
      add_scans(*op.children[i], copy->children[i], draft);
    }
    return;
  }
  NodeOutput& output = found->second;
  expand_panes(output);
  // Replace the streaming input by a scan of buffered rows. DuckDB identifies each scan in a plan
  // by a table index, so choose one above all that DuckDB has assigned.
  draft.scans.emplace_back(1'000'000 + draft.scans.size());
  draft.inputs.push_back(output);
  copy = duckdb::make_uniq<duckdb::LogicalColumnDataGet>(
      draft.scans.back(), output.types,
      duckdb::make_uniq<duckdb::ColumnDataCollection>(context_, output.types));
}

std::shared_ptr<WindowQuery> Planner::compile_query(QueryDraft draft, Expressions columns) const {
  auto body = std::make_unique<WindowQuery::Body>(WindowQuery::Body{connection_, nullptr, {}});
  body->plan = duckdb::make_uniq<duckdb::LogicalProjection>(duckdb::TableIndex(3'000'000),
                                                            std::move(columns));
  body->plan->children.push_back(std::move(draft.plan));
  duckdb::ColumnBindingReplacer replacer;
  for (size_t i = 0; i < draft.inputs.size(); ++i) {
    const NodeOutput& input = draft.inputs[i];
    replacer.AddReplacements(input.columns, duckdb::LogicalOperator::GenerateColumnBindings(
                                                draft.scans[i], input.columns.size()));
    body->inputs.emplace_back(draft.scans[i], input.types);
  }
  replacer.VisitOperator(*body->plan);
  body->plan->ResolveOperatorTypes();
  return std::make_shared<WindowQuery>(std::move(body));
}

// Turns a correlated subquery into an ordinary join. In DuckDB's plan, the subquery already has an
// extra input with the distinct values of the outer columns that it refers to.
// replace_delim_scans() replaces that input by a stream of those values.
void Planner::decorrelate(duckdb::LogicalComparisonJoin& join) {
  duckdb::LogicalOperator& left = *join.children[0];
  if (!is_null_safe(join) || join.delim_flipped) {
    throw NotStreamableError{
        "this correlated subquery needs all rows of its input at once. Rewrite it with NOT "
        "EXISTS or a join"};
  }
  plan_operator(left);
  if (!outputs_.contains(&left)) {
    outputs_[&left] = make_query_node(left);
  }
  expand_panes(outputs_.at(&left));
  replace_delim_scans(
      join.children[1], join,
      join.join_type == duckdb::JoinType::MARK || join.join_type == duckdb::JoinType::SEMI);
  join.type = duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN;
  join.duplicate_eliminated_columns.clear();
}

// A correlated subquery is computed for all values of the outer columns at once. Replaces each
// place where the subquery reads the outer query's values (LOGICAL_DELIM_GET) by a stream of those
// values. They are deduplicated unless `allows_duplicates` is true, which means that only the
// existence of a result row matters, as in EXISTS.
void Planner::replace_delim_scans(duckdb::unique_ptr<duckdb::LogicalOperator>& op,
                                  const duckdb::LogicalComparisonJoin& join,
                                  bool allows_duplicates) {
  using enum duckdb::LogicalOperatorType;
  if (op->type != LOGICAL_DELIM_GET) {
    allows_duplicates &= op->type == LOGICAL_PROJECTION || op->type == LOGICAL_FILTER ||
                         op->type == LOGICAL_COMPARISON_JOIN || op->type == LOGICAL_CROSS_PRODUCT;
    const size_t child_count = op->type == LOGICAL_DELIM_JOIN ? 1 : op->children.size();
    for (size_t i = 0; i < child_count; ++i) {
      replace_delim_scans(op->children[i], join, allows_duplicates);
    }
    return;
  }
  const NodeOutput& left = outputs_.at(join.children[0].get());
  NodeOutput output{0, op->GetColumnBindings(), op->types};
  Expressions columns;
  for (const auto& value : join.duplicate_eliminated_columns) {
    if (const auto time = time_columns_.find_column_ref(*value)) {
      time_columns_.set(output.columns[columns.size()], *time);
    }
    columns.push_back(resolve(*value, left));
  }
  if (left.is_updating()) {
    output = as_updating(output);
    columns.push_back(std::move(columns_of(left).back()));
  }
  output.node = add_map(left.node, {}, std::move(columns), "values for the subquery");
  outputs_[op.get()] = output;
  if (!allows_duplicates) {
    auto distinct = duckdb::make_uniq<duckdb::LogicalDistinct>(bindings_of(*op),
                                                               duckdb::DistinctType::DISTINCT);
    distinct->children.push_back(std::move(op));
    distinct->ResolveOperatorTypes();
    op = std::move(distinct);
  }
}

}  // namespace quorate::stream::kernel
