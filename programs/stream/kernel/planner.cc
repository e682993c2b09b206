// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/planner.h"

#include <algorithm>

#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::Expression;
using duckdb::LogicalOperator;
using duckdb::LogicalOperatorType;

template <class Expressions>
std::string list_of(const Expressions& expressions) {
  std::string text;
  for (const auto& expression : expressions) {
    if (!text.empty()) {
      text += ", ";
    }
    text += expression->ToString();
  }
  return text;
}

// Returns true for the kinds of plan nodes that DuckDB can run for us over the rows of a window, or
// of the whole input. A query with any other kind is rejected.
bool is_known_clause(LogicalOperatorType type) {
  using enum LogicalOperatorType;
  constexpr LogicalOperatorType kKnown[] = {LOGICAL_GET,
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
  return std::find(std::begin(kKnown), std::end(kKnown), type) != std::end(kKnown);
}

// Returns true if the clause is the filter with which tumble() and hop() drop rows without a
// timestamp. That filter gets its own operator, so that the dropped rows can be counted. Returns
// false inside a correlated subquery or a CTE: there the filter may depend on the enclosing clauses
// (`above`), and must run in the same DuckDB query as they do.
bool counts_timeless_rows(const LogicalOperator& clause,
                          const std::vector<LogicalOperator*>& above) {
  using enum LogicalOperatorType;
  return clause.type == LOGICAL_FILTER &&
         std::any_of(clause.expressions.begin(), clause.expressions.end(),
                     [](const auto& one) { return time_checked_by(*one) != nullptr; }) &&
         std::none_of(above.begin(), above.end(), [](const LogicalOperator* one) {
           return one->type == LOGICAL_DELIM_JOIN || one->type == LOGICAL_RECURSIVE_CTE ||
                  one->type == LOGICAL_MATERIALIZED_CTE;
         });
}

// Returns the columns of the PRIMARY KEY that the query does not use.
std::vector<size_t> unread_key_columns(duckdb::LogicalGet& scan, const ConnectorTable& table) {
  std::vector<size_t> columns;
  for (size_t column = 0; column < table.columns.size(); ++column) {
    columns.insert(columns.end(),
                   std::ranges::count(table.key, table.columns[column].name) > 0 ? 1 : 0, column);
  }
  for (const duckdb::ColumnBinding& read : scan.GetColumnBindings()) {
    std::erase(columns, scan.GetColumnIndex(read).GetPrimaryIndex());
  }
  return columns;
}

}  // namespace

// Planning needs a transaction, because some functions, such as list_sort(), read the catalogue
// whenever an expression that calls them is copied.
std::vector<PlanNode> Planner::run(duckdb::unique_ptr<LogicalOperator> plan) {
  const bool begins = !connection_.HasActiveTransaction();
  if (begins) {
    connection_.BeginTransaction();
  }
  try {
    check(*plan);
    move_conditions_into_joins(plan);
    plan->ResolveOperatorTypes();
    plan_all(*plan);
  } catch (...) {
    if (begins) {
      connection_.Rollback();
    }
    throw;
  }
  if (begins) {
    connection_.Commit();
  }
  return std::move(nodes_);
}

void Planner::plan_all(LogicalOperator& plan) {
  cut(plan);
  inherited_.is_live = is_live(plan);
  if (!flows_.contains(&plan)) {
    scans_ = flows_below(plan);
    find_max_filter(plan);
    inherited_.state_ttl = ttl_of(close(plan).node);
    return;
  }
  NodeOutput& flow = flows_.at(&plan);
  expand(flow);
  inherited_.state_ttl = ttl_of(flow.node);
  if (flow.is_updating()) {
    PlanNode& node = nodes_.emplace_back();
    node.kind = PlanNode::Kind::kChanges;
    node.text = "changes";
    node.inputs = {flow.node};
    node.result = format_of(plan.types);
    node.is_updating = true;
    return;
  }
  for (size_t i = 0; i < flow.columns.size(); ++i) {  // the last event time column is used
    if (const auto time = times_.of(flow.columns[i]);
        time && time->kind == TimeColumn::Kind::kEvent) {
      inherited_.event_time = i;
      inherited_.keep = time->size;
    }
  }
  if (flow.node + 1 != nodes_.size()) {
    // The sink is connected to the last node, but the result comes from an earlier node that was
    // reused. So append a node that passes the result through.
    map(flow.node, {}, columns_of(flow), "result");
  }
}

// Throws if the plan has a node that a stream job cannot run. That includes a scan that DuckDB
// cannot copy, because a job runs its query many times, each time from a new copy of the plan.
void Planner::check(const LogicalOperator& clause) const {
  switch (clause.type) {
    case LogicalOperatorType::LOGICAL_INSERT:
    case LogicalOperatorType::LOGICAL_UPDATE:
    case LogicalOperatorType::LOGICAL_DELETE:
    case LogicalOperatorType::LOGICAL_MERGE_INTO:
      throw duckdb::BinderException(
          "a query cannot change tables: INSERT, UPDATE and DELETE must be separate statements, "
          "without RETURNING");
    case LogicalOperatorType::LOGICAL_GET: {
      try {
        (void)clause.Copy(context_);
      } catch (const duckdb::NotImplementedException&) {
        throw duckdb::BinderException(
            "a query cannot read this file directly. Load it into a table first: "
            "CREATE TABLE name AS FROM 'file'");
      }
      break;
    }
    default: break;
  }
  if (!is_known_clause(clause.type)) {
    throw duckdb::BinderException(
        "a query cannot contain the clause %s. Write it with SELECT, joins and ordinary views",
        duckdb::LogicalOperatorToString(clause.type));
  }
  for (const auto& child : clause.children) {
    check(*child);
  }
}

void Planner::cut(LogicalOperator& clause) {
  if (flows_.contains(&clause) || is_fixed(clause)) {
    return;
  }
  path_.push_back(&clause);
  cut_inputs(clause);
  path_.pop_back();
  if (auto flow = choose(clause)) {
    flows_[&clause] = std::move(*flow);
  }
}

void Planner::cut_inputs(LogicalOperator& clause) {
  if ((clause.type == LogicalOperatorType::LOGICAL_RECURSIVE_CTE ||
       clause.type == LogicalOperatorType::LOGICAL_MATERIALIZED_CTE) &&
      is_live(clause)) {
    throw NotStreamableError{
        "a CTE that is recursive, or that calls a function such as random(), needs all rows "
        "of its input at once. Replace the CTE with a view"};
  }
  if (clause.type == LogicalOperatorType::LOGICAL_DELIM_JOIN && inputs_of(clause).size() > 1 &&
      is_live(clause)) {
    decorrelate(clause.Cast<duckdb::LogicalComparisonJoin>());
  }
  if (versioned_table(clause) != nullptr) {
    cut_versioned(clause.Cast<duckdb::LogicalComparisonJoin>());
  }
  for (LogicalOperator* const input : inputs_of(clause)) {
    cut(*input);
  }
  if (const ConnectorTable* const table = versioned_table(clause)) {
    join_periods(clause.Cast<duckdb::LogicalComparisonJoin>(), *table);
  }
}

std::optional<Planner::NodeOutput> Planner::choose(LogicalOperator& clause) {
  // `open` are the inputs of this clause that read a stream but have no streaming node yet.
  std::vector<LogicalOperator*> open = inputs_of(clause);
  std::erase_if(open, [this](const auto* one) { return flows_.contains(one) || is_fixed(*one); });
  if (auto flow = open.empty() ? make(clause) : std::nullopt) {
    return flow;
  }
  const bool needs_operator = counts_timeless_rows(clause, path_);
  // If DuckDB can run the clause for each window separately, create no node now. A clause further
  // up will include it in a per-window query.
  if (!needs_operator && apart(clause)) {
    return std::nullopt;
  }
  // If the input is bounded, create no node yet, so that the clause and its inputs run as a single
  // DuckDB query. An aggregate must not be separated from its input, because a function such as
  // list() must see the row order that an ORDER BY in that input produces.
  const bool is_aggregate = clause.type == LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY;
  if (!needs_operator && !is_live(clause) &&
      std::any_of(open.begin(), open.end(),
                  [&](LogicalOperator* one) { return is_aggregate || !apart(*one); })) {
    return std::nullopt;
  }
  // The clause cannot share a DuckDB query with its inputs. Run each input as a DuckDB query of its
  // own, and then try again to implement the clause as a streaming operator over their results.
  for (LogicalOperator* const input : open) {
    flows_[input] = close(*input);
  }
  auto flow = open.empty() ? std::nullopt : make(clause);
  if (flow || (!open.empty() && apart(clause))) {
    return flow;
  }
  flow = make_waiting(clause);
  if (flow || !is_live(clause)) {
    return flow;
  }
  // The clause needs an operator that takes all its inputs as streams. Turn each ordinary table
  // among them into a query node, which emits the table's rows once and then ends.
  for (LogicalOperator* const input : inputs_of(clause)) {
    if (!flows_.contains(input)) {
      flows_[input] = close(*input);
    }
  }
  flow = clause.type == LogicalOperatorType::LOGICAL_UNION ? make(clause) : std::nullopt;
  return flow ? flow : update(clause);
}

std::optional<Planner::NodeOutput> Planner::make(LogicalOperator& clause) {
  using enum LogicalOperatorType;
  const std::vector<LogicalOperator*> inputs = inputs_of(clause);
  const auto first = inputs.empty() ? flows_.end() : flows_.find(inputs[0]);
  // A stateless operator handles a retraction by computing the same output row again. That is
  // impossible with a volatile expression such as now(), so such a clause needs an operator that
  // stores its results.
  if (const auto flows = flows_below(clause);
      is_volatile(clause) && std::any_of(flows.begin(), flows.end(), [](const NodeOutput* one) {
        return one->is_updating();
      })) {
    return std::nullopt;
  }
  switch (clause.type) {
    case LOGICAL_GET: return source(clause.Cast<duckdb::LogicalGet>());
    case LOGICAL_FILTER: return filter(clause.Cast<duckdb::LogicalFilter>(), first->second);
    case LOGICAL_PROJECTION:
      return project(clause.Cast<duckdb::LogicalProjection>(), first->second);
    case LOGICAL_UNNEST: {
      auto flow = panes(clause.Cast<duckdb::LogicalUnnest>(), first->second);
      if (flow) {
        return flow;
      }
      return lookup(clause, "unnest " + list_of(clause.expressions));
    }
    case LOGICAL_AGGREGATE_AND_GROUP_BY:
      return aggregate(clause.Cast<duckdb::LogicalAggregate>(), first->second);
    case LOGICAL_UNION: return unite(clause.Cast<duckdb::LogicalSetOperation>());
    case LOGICAL_DELIM_JOIN:
      if (inputs.size() != 1 || !is_linear(clause, 0)) {
        return std::nullopt;
      }
      return lookup(clause, text_of_join(clause));
    case LOGICAL_COMPARISON_JOIN:
      if (times_.joins_by_window(clause.Cast<duckdb::LogicalComparisonJoin>())) {
        return std::nullopt;
      }
      return join(clause);
    case LOGICAL_ASOF_JOIN:
    case LOGICAL_ANY_JOIN:
    case LOGICAL_CROSS_PRODUCT: return join(clause);
    default: return std::nullopt;
  }
}

std::optional<Planner::NodeOutput> Planner::make_waiting(LogicalOperator& clause) {
  const std::vector<NodeOutput*> flows = flows_below(clause);
  if (std::any_of(flows.begin(), flows.end(),
                  [](const NodeOutput* one) { return one->is_updating(); })) {
    return std::nullopt;
  }
  switch (clause.type) {
    case LogicalOperatorType::LOGICAL_WINDOW:
    case LogicalOperatorType::LOGICAL_ORDER_BY: return over(clause);
    case LogicalOperatorType::LOGICAL_LIMIT: return limit(clause.Cast<duckdb::LogicalLimit>());
    // A join on window bounds normally runs as one DuckDB query per window. If that is impossible,
    // for example because the two windows differ in size, it is planned here as an ordinary join.
    case LogicalOperatorType::LOGICAL_COMPARISON_JOIN: return join(clause);
    default: return std::nullopt;
  }
}

Planner::NodeOutput Planner::source(duckdb::LogicalGet& scan, bool as_versions) {
  const ConnectorTable& table = *stream_of(scan, tables_);
  PlanNode node;
  node.kind = PlanNode::Kind::kSource;
  node.table = node.text = table.name;
  const size_t source = add(std::move(node), "source " + table.name);
  auto& used = used_[table.name];
  used.resize(table.columns.size());
  NodeOutput flow{0, scan.GetColumnBindings(), scan.types};
  Expressions columns;
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    const auto& index = scan.GetColumnIndex(flow.columns[i]);
    // count(*) needs no column, so DuckDB scans a placeholder ("virtual") column. Supply NULL.
    if (index.IsVirtualColumn()) {
      columns.push_back(constant(duckdb::Value(flow.types[i])));
      continue;
    }
    const size_t column = index.GetPrimaryIndex();
    used[column] = true;
    columns.push_back(reference(flow.types[i], column));
    if (table.columns[column].name == table.event_time) {
      times_.set(flow.columns[i], {TimeColumn::Kind::kEvent, table.keep, 0});
    }
  }
  if (as_versions) {
    add_version_columns(scan, flow, columns);
  }
  if (!table.is_changing || as_versions) {
    flow.node = map(source, {}, std::move(columns), "columns");
    return flow;
  }
  if (table.is_view) {  // a view emits retractions itself, so it needs no upsert node
    columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
    flow = as_updating(flow);
    forget_times(flow);
    flow.node = map(source, {}, std::move(columns), "columns");
    return flow;
  }
  // Rows of this table replace or delete earlier rows with the same key. The upsert node for that
  // needs the key columns and the deletion flag, even if the query does not use them.
  NodeOutput rows = flow;
  for (size_t column = 0; column + 1 < table.columns.size(); ++column) {
    if (std::count(table.key.begin(), table.key.end(), table.columns[column].name) > 0) {
      used[column] = true;
      rows.add(own_column(1 + column), scan.returned_types[column]);
      columns.push_back(reference(rows.types.back(), column));
    }
  }
  used.back() = true;
  columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
  rows.node = map(source, {}, std::move(columns), "columns");
  rows = upsert(table, as_updating(rows));
  flow = as_updating(flow);
  forget_times(flow);
  columns.clear();
  for (const auto& name : names_of(flow)) {
    columns.push_back(resolve(*name, rows));
  }
  flow.node = map(rows.node, {}, std::move(columns), "columns");
  return flow;
}

void Planner::add_version_columns(duckdb::LogicalGet& scan, NodeOutput& flow,
                                  Expressions& columns) {
  const ConnectorTable& table = *stream_of(scan, tables_);
  used_[versions_table(table.name)] = {true};
  for (const size_t column : unread_key_columns(scan, table)) {
    used_[table.name][column] = true;
    flow.add(own_column(2'000'000 + column), scan.returned_types[column]);
    columns.push_back(reference(flow.types.back(), column));
  }
  const auto time = std::ranges::find(table.columns, table.event_time, &ColumnSpec::name);
  columns.push_back(
      reference(duckdb::LogicalType::TIMESTAMP, static_cast<size_t>(time - table.columns.begin())));
  columns.push_back(reference(duckdb::LogicalType::BOOLEAN, table.columns.size() - 1));
  flow.add(version_time(), duckdb::LogicalType::TIMESTAMP);
  flow.add(version_deletes(), duckdb::LogicalType::BOOLEAN);
  times_.set(version_time(), {TimeColumn::Kind::kEvent, table.keep, 0});
}

Planner::NodeOutput Planner::filter(duckdb::LogicalFilter& clause, NodeOutput& input) {
  expand_unless_named(clause.expressions, clause.GetColumnBindings(), input);
  Expressions conditions;
  for (const auto& condition : clause.expressions) {
    if (const auto* const time = time_checked_by(*condition)) {
      input = timed(input, *time);
    } else {
      conditions.push_back(resolve(*condition, input));
    }
  }
  const std::string text = conditions.empty() ? "columns" : "where " + list_of(clause.expressions);
  NodeOutput flow{0, clause.GetColumnBindings(), clause.types};
  if (input.is_updating()) {
    flow = as_updating(flow);
  }
  Expressions columns;
  for (const auto& name : names_of(flow)) {
    columns.push_back(resolve(*name, input));
  }
  flow.node = map(input.node, std::move(conditions), std::move(columns), text);
  return flow;
}

Planner::NodeOutput Planner::timed(NodeOutput input, const duckdb::ColumnBinding& time) {
  PlanNode node;
  node.kind = PlanNode::Kind::kTimed;
  node.text = "rows with a time";
  node.inputs = {input.node};
  node.times = {input.add(time, duckdb::LogicalType::TIMESTAMP)};
  node.is_updating = input.is_updating();
  const std::string signature =
      "timed " + std::to_string(input.node) + " " + std::to_string(node.times[0]);
  input.node = add(std::move(node), signature);
  return input;
}

Planner::NodeOutput Planner::project(duckdb::LogicalProjection& clause, NodeOutput& input) {
  expand_unless_named(clause.expressions, {}, input);
  const auto call = std::find_if(clause.expressions.begin(), clause.expressions.end(),
                                 [](const auto& one) { return session_of(*one).has_value(); });
  const auto session = call == clause.expressions.end() ? std::nullopt : session_of(**call);
  const size_t begin = session ? add_session(*session, input) : 0;
  NodeOutput flow{0, clause.GetColumnBindings(), clause.types};
  Expressions columns;
  for (size_t i = 0; i < clause.expressions.size(); ++i) {
    const Expression& expression = *clause.expressions[i];
    if (const auto bound = session_of(expression)) {
      columns.push_back(
          reference(flow.types[i], begin + (bound->kind == TimeColumn::Kind::kEnd ? 1 : 0)));
      times_.set(flow.columns[i], {bound->kind, 0, 0});
      continue;
    }
    columns.push_back(resolve(expression, input));
    if (session && expression.Equals(session->key)) {
      times_.set(flow.columns[i], {TimeColumn::Kind::kKey, 0, 0});
    } else if (const auto time = times_.of(expression)) {
      // A session operator buffers rows until their session ends. By then, the timestamps in these
      // rows may be behind the watermark, so later windows cannot be based on them.
      times_.set(flow.columns[i], session ? TimeColumn{TimeColumn::Kind::kLater, 0, 0} : *time);
    }
  }
  if (input.is_updating()) {
    flow = as_updating(flow);
    columns.push_back(std::move(columns_of(input).back()));
  }
  flow.node = map(input.node, {}, std::move(columns), "select " + list_of(clause.expressions));
  return flow;
}

// Recognizes the UNNEST by which hop() would copy a row into each of its sliding windows. The row
// is instead tagged with its pane (a slice as long as the slide), so that it is aggregated once and
// not once per window. Returns nullopt for any other UNNEST.
std::optional<Planner::NodeOutput> Planner::panes(duckdb::LogicalUnnest& clause,
                                                  NodeOutput& input) {
  if (clause.expressions.size() != 1) {
    return std::nullopt;
  }
  const auto& list = *clause.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  auto time = times_.of(list);
  if (!time || !time->names_window()) {
    return std::nullopt;
  }
  // hop() normally only tags a row with its time slice (pane), instead of copying it into each
  // window. A row can have only one tag, so first make the copies for an earlier hop().
  expand(input);
  NodeOutput flow{0, clause.GetColumnBindings(), clause.types};
  time->window = flow.columns.back().ToString();
  Expressions columns = columns_of(input);
  columns.push_back(resolve(*list.Cast<duckdb::BoundFunctionExpression>().GetChildren()[0], input));
  times_.set(flow.columns.back(), *time);
  flow.node = map(input.node, {}, std::move(columns), "panes");
  return flow;
}

std::optional<Planner::NodeOutput> Planner::unite(duckdb::LogicalSetOperation& clause) {
  std::vector<NodeOutput> inputs;
  for (NodeOutput* const input : flows_below(clause)) {
    expand(*input);
    inputs.push_back(*input);
  }
  if (!clause.setop_all || inputs.size() != clause.children.size()) {
    return std::nullopt;
  }
  const bool is_updating = std::any_of(inputs.begin(), inputs.end(),
                                       [](const NodeOutput& one) { return one.is_updating(); });
  std::vector<size_t> nodes;
  for (const NodeOutput& input : inputs) {
    Expressions columns = columns_of(input);
    columns.push_back(constant(duckdb::Value(false)));
    if (is_updating && !input.is_updating()) {
      nodes.push_back(map(input.node, {}, std::move(columns), "rows that stay"));
    } else {
      nodes.push_back(input.node);
    }
  }
  NodeOutput flow{add_union(nodes), clause.GetColumnBindings(), clause.types};
  forget_times(flow);
  if (is_updating) {
    return as_updating(flow);
  }
  // A column of the union is a time column only if all inputs agree on its kind (such as event time
  // or window end) and on the window size.
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    auto time = times_.of(inputs[0].columns[i]);
    // Session bounds become ordinary columns. Each input emits its sessions at different times, so
    // an operator after the union could not tell when it has all rows of a session.
    bool same = time && !time->names_session() && time->kind != TimeColumn::Kind::kKey;
    for (size_t input = 1; same && input < inputs.size(); ++input) {
      const auto other = times_.of(inputs[input].columns[i]);
      same = other && other->kind == time->kind && other->size == time->size;
      if (same) {
        time->window += other->window;
      }
      time->is_sliding |= same && other->is_sliding;
    }
    if (same) {
      times_.set(flow.columns[i], *time);
    }
  }
  return flow;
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
  return add(std::move(node), signature);
}

void Planner::forget_times(const NodeOutput& flow) {
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    if (flow.types[i] == duckdb::LogicalType::TIMESTAMP || times_.of(flow.columns[i])) {
      times_.set(flow.columns[i], {TimeColumn::Kind::kLater, 0, 0});
    }
  }
}

void Planner::expand(NodeOutput& flow) {
  PlanNode node;
  node.kind = PlanNode::Kind::kExpand;
  node.text = "a row for each window";
  WindowSpec window;
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    if (auto time = times_.of(flow.columns[i]); time && time->names_pane()) {
      node.times.push_back(i);
      window = {time->size, time->slide, i, 0};
      time->slide = time->size;
      times_.set(flow.columns[i], *time);
    }
  }
  if (node.times.empty()) {
    return;
  }
  node.inputs = {flow.node};
  node.windows = {window};
  flow.node = add(std::move(node), "expand " + std::to_string(flow.node) + signature_of(window));
}

void Planner::expand_unless_named(const Expressions& computed,
                                  const duckdb::vector<duckdb::ColumnBinding>& handed_on,
                                  NodeOutput& input) {
  const auto names_pane = [&](const auto& column) {
    const auto time = times_.of(column);
    return time && time->names_pane();
  };
  const bool named = std::any_of(handed_on.begin(), handed_on.end(), names_pane) ||
                     std::any_of(computed.begin(), computed.end(),
                                 [&](const auto& expression) { return names_pane(*expression); });
  if (!named || std::any_of(computed.begin(), computed.end(), [&](const auto& expression) {
        return times_.computes_with_pane(*expression);
      })) {
    expand(input);
  }
}

size_t Planner::map(size_t input, Expressions conditions, Expressions columns, std::string text) {
  std::string signature =
      "map " + std::to_string(input) + " if " + list_of(conditions) + " then " + list_of(columns);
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
  return add(std::move(node), signature);
}

size_t Planner::add(PlanNode node, const std::string& signature) {
  const auto [known, fresh] = known_.emplace(signature, nodes_.size());
  if (fresh) {
    nodes_.push_back(std::move(node));
  }
  return known->second;
}

duckdb::unique_ptr<Expression> Planner::resolve(const Expression& expression,
                                                const NodeOutput& input) const {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::VisitExpressionMutable<duckdb::BoundColumnRefExpression>(
      copy, [&](duckdb::BoundColumnRefExpression& column, duckdb::unique_ptr<Expression>& place) {
        const auto found = std::find(input.columns.begin(), input.columns.end(), column.Binding());
        if (found == input.columns.end()) {
          throw duckdb::BinderException(
              "this subquery cannot refer to the enclosing query. Rewrite it as a join");
        }
        place =
            reference(column.GetReturnType(), static_cast<size_t>(found - input.columns.begin()));
      });
  return copy;
}

Planner::Expressions Planner::columns_of(const NodeOutput& flow) {
  Expressions columns;
  for (size_t i = 0; i < flow.types.size(); ++i) {
    columns.push_back(reference(flow.types[i], i));
  }
  return columns;
}

Planner::Expressions Planner::names_of(const NodeOutput& flow) {
  Expressions names;
  for (size_t i = 0; i < flow.types.size(); ++i) {
    names.push_back(
        duckdb::make_uniq<duckdb::BoundColumnRefExpression>(flow.types[i], flow.columns[i]));
  }
  return names;
}

Planner::Expressions Planner::names_of(LogicalOperator& clause) {
  return names_of({0, clause.GetColumnBindings(), clause.types});
}

Planner::NodeOutput Planner::as_updating(NodeOutput flow) {
  flow.add(own_column(0), duckdb::LogicalType::BOOLEAN);
  return flow;
}

size_t Planner::NodeOutput::add(const duckdb::ColumnBinding& column,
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

std::optional<Planner::NodeOutput> Planner::aggregate(duckdb::LogicalAggregate& clause,
                                                      NodeOutput& input) {
  if (input.is_updating() || clause.grouping_sets.size() > 1 ||
      !clause.grouping_functions.empty() ||
      !std::all_of(clause.expressions.begin(), clause.expressions.end(), [](const auto& call) {
        return is_mergeable(call->template Cast<duckdb::BoundAggregateExpression>());
      })) {
    return std::nullopt;
  }
  choose_window(clause, input);
  auto aggregation = std::make_shared<GroupBySpec>(GroupBySpec{context_, {}, {}, {}, {}, false});
  Expressions arranged = arrange_keys(clause, input, *aggregation);
  arrange_arguments(clause, input, *aggregation, arranged);

  PlanNode node;
  node.kind = PlanNode::Kind::kAggregate;
  node.aggregation = aggregation;
  node.windows.emplace_back();
  // `is_whole`: the GROUP BY has a window bound, so each group completes at one watermark. The loop
  // below overwrites this for a tumbling or sliding window.
  node.windows[0].is_whole = times_.close_together(clause.groups);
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
  // Without a window, unbounded input never completes a group, so the node emits running totals.
  if (!node.windows[0].is_timed() && !node.windows[0].is_whole && is_live(clause)) {
    node.kind = PlanNode::Kind::kTotals;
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

// If GROUP BY names several windows, the shortest one decides when a group is complete, and the
// bounds of the others become ordinary keys.
//
// This function also decides how to handle a sliding window. Preferably, each row is aggregated
// once, into a pane (a slice that several windows share). That works only if the sliding window is
// the shortest and no aggregate function reads its bounds. Otherwise each row is first copied into
// all of its windows.
void Planner::choose_window(const duckdb::LogicalAggregate& clause, NodeOutput& input) {
  expand_unless_named(clause.groups, {}, input);
  std::optional<TimeColumn> shortest;
  for (const auto& group : clause.groups) {
    const auto time = window_of(*group);
    if (time && (!shortest || time->size < shortest->size)) {
      shortest = time;
    }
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

// If this GROUP BY expression is the start or end of a tumbling or sliding window, returns that
// window. The start or end of a session counts as an ordinary key, because all rows of a session
// arrive together.
std::optional<TimeColumn> Planner::window_of(const duckdb::Expression& group) const {
  const auto time = times_.of(group);
  if (time && time->names_window() && !time->names_session()) {
    return time;
  }
  return std::nullopt;
}

Planner::Expressions Planner::arrange_keys(const duckdb::LogicalAggregate& clause,
                                           const NodeOutput& input,
                                           GroupBySpec& aggregation) const {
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

void Planner::arrange_arguments(const duckdb::LogicalAggregate& clause, const NodeOutput& input,
                                GroupBySpec& aggregation, Expressions& arranged) const {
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

Planner::NodeOutput Planner::arrange_result(duckdb::LogicalAggregate& clause, size_t node,
                                            size_t keys) {
  NodeOutput flow{0, clause.GetColumnBindings(), clause.types};
  Expressions columns;
  size_t key = 0;
  forget_times(flow);
  // The output columns are: keys, aggregates, window start (at index `begin`), window end.
  const size_t begin = keys + clause.expressions.size();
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
    time->slide = time->size;  // after the aggregation, the column names a whole window, not a pane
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
// only the rows with the largest count in each window matter. Rows with smaller counts do not
// affect max(), and the join drops them. This function detects that pattern, so that the
// aggregation `counts` can omit such rows. A window may have millions of them.
void Planner::find_max_filter(const duckdb::LogicalOperator& clause) {
  using Type = duckdb::ExpressionType;
  if (flows_.contains(&clause)) {
    return;
  }
  for (const auto& child : clause.children) {
    find_max_filter(*child);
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
      note_max_filter(join, condition.GetLHS(), condition.GetRHS());
    }
    if (type == Type::COMPARE_EQUAL || type == Type::COMPARE_LESSTHANOREQUALTO) {
      note_max_filter(join, condition.GetRHS(), condition.GetLHS());
    }
  }
}

void Planner::note_max_filter(const duckdb::LogicalComparisonJoin& join,
                              const duckdb::Expression& value, const duckdb::Expression& largest) {
  const auto rows = origin_of(value);
  const auto maximum = origin_of(largest);
  // Dropping the rows below the maximum is safe only if the join reads both inputs directly from
  // streaming nodes. A clause in between, such as LIMIT, might depend on those rows.
  const bool is_direct =
      std::all_of(join.children.begin(), join.children.end(),
                  [this](const auto& one) { return flows_.contains(one.get()); });
  if (is_direct && rows && maximum && is_maximum(*maximum, *rows) &&
      joins_windows(join, rows->node, maximum->node) && uses_of(rows->node) == 2) {
    nodes_[rows->node].largest = rows->column;
  }
}

// A helper of find_max_filter(). Returns true if the column `value` is the result of a windowed
// count(), and the column `largest` is max(value) for each window.
bool Planner::is_maximum(const ColumnOrigin& largest, const ColumnOrigin& value) const {
  const PlanNode& top = nodes_[largest.node];
  const PlanNode& counts = nodes_[value.node];
  if (top.kind != PlanNode::Kind::kAggregate || counts.kind != PlanNode::Kind::kAggregate ||
      !counts.windows[0].is_timed() || !top.windows[0].is_timed()) {
    return false;
  }
  const GroupBySpec& one = *top.aggregation;
  const size_t function = value.column - counts.aggregation->keys.size();
  const auto name = [](const GroupBySpec& aggregation, size_t number) {
    return aggregation.functions[number]->Function().GetName().GetIdentifierName();
  };
  const auto window = origin_of(top.inputs[0], top.windows[0].column);
  // Only count() qualifies: rows_with_max(), which drops the smaller rows, needs a non-NULL BIGINT.
  return one.is_one_group && one.functions.size() == 1 && largest.column == 1 &&
         name(one, 0) == "max" && !one.functions[0]->GetFilter() &&
         origin_of(top.inputs[0], 1) == value && window && window->node == value.node &&
         function < counts.aggregation->functions.size() &&
         (name(*counts.aggregation, function) == "count" ||
          name(*counts.aggregation, function) == "count_star");
}

// True if the join requires the aggregation nodes `one` and `other` to have the same window start
// or the same window end.
bool Planner::joins_windows(const duckdb::LogicalComparisonJoin& join, size_t one,
                            size_t other) const {
  const auto end_of = [&](const std::optional<ColumnOrigin>& column, size_t node) {
    const GroupBySpec& aggregation = *nodes_[node].aggregation;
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

std::optional<Planner::ColumnOrigin> Planner::origin_of(size_t node, size_t column) const {
  while (nodes_[node].kind == PlanNode::Kind::kMap) {
    const auto before = nodes_[node].map->handed_on(column);
    if (!before) {
      return std::nullopt;
    }
    node = nodes_[node].inputs[0];
    column = *before;
  }
  return ColumnOrigin{node, column};
}

std::optional<Planner::ColumnOrigin> Planner::origin_of(const duckdb::Expression& column) const {
  if (column.GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return std::nullopt;
  }
  const auto binding = column.Cast<duckdb::BoundColumnRefExpression>().Binding();
  for (const NodeOutput* const scan : scans_) {
    const auto found = std::find(scan->columns.begin(), scan->columns.end(), binding);
    if (found != scan->columns.end()) {
      return origin_of(scan->node, static_cast<size_t>(found - scan->columns.begin()));
    }
  }
  return std::nullopt;
}

// Counts the nodes and query inputs that consume this node's rows, directly or through projections.
size_t Planner::uses_of(size_t node) const {
  const auto is_used = [&](size_t input) {
    while (nodes_[input].kind == PlanNode::Kind::kMap) {
      input = nodes_[input].inputs[0];
    }
    return input == node;
  };
  size_t uses = 0;
  for (const PlanNode& one : nodes_) {
    if (one.kind != PlanNode::Kind::kMap) {
      uses += static_cast<size_t>(std::count_if(one.inputs.begin(), one.inputs.end(), is_used));
    }
  }
  for (const NodeOutput* const scan : scans_) {
    if (is_used(scan->node)) {
      ++uses;
    }
  }
  return uses;
}

// The next functions turn subplans into query nodes. A query node buffers its input, and runs an
// ordinary DuckDB query over each window, or over the whole input at its end.
namespace {

// Returns the ORDER BY that determines the row order of this clause, or null.
duckdb::LogicalOperator* order_of(duckdb::LogicalOperator& clause) {
  using enum duckdb::LogicalOperatorType;
  if (clause.type == LOGICAL_PROJECTION || clause.type == LOGICAL_FILTER) {
    return order_of(*clause.children[0]);
  }
  return clause.type == LOGICAL_ORDER_BY ? &clause : nullptr;
}

// Returns true if the clause is the row_number() that DuckDB adds to identify outer rows when a
// subquery is correlated on a nested value, such as a list. These numbers only have to be unique
// within one run of the query.
bool numbers_rows_for(duckdb::LogicalOperator& clause, const duckdb::LogicalComparisonJoin& join) {
  if (clause.type != duckdb::LogicalOperatorType::LOGICAL_WINDOW ||
      clause.expressions.size() != 1 ||
      clause.expressions[0]->GetExpressionType() != duckdb::ExpressionType::WINDOW_ROW_NUMBER ||
      join.conditions.size() != 1) {
    return false;
  }
  const auto& call = clause.expressions[0]->Cast<duckdb::BoundWindowExpression>();
  const auto column = shift_of(join.conditions[0].GetLHS());
  return call.Partitions().empty() && call.OrderBy().empty() && column &&
         column->column == clause.GetColumnBindings().back();
}

// Makes the clause output all columns of its inputs, including those that the planner has added.
void clear_projection_maps(duckdb::LogicalOperator& clause) {
  using enum duckdb::LogicalOperatorType;
  switch (clause.type) {
    case LOGICAL_FILTER: clause.Cast<duckdb::LogicalFilter>().projection_map.clear(); break;
    case LOGICAL_ORDER_BY: clause.Cast<duckdb::LogicalOrder>().projection_map.clear(); break;
    case LOGICAL_COMPARISON_JOIN:
    case LOGICAL_DELIM_JOIN:
    case LOGICAL_ASOF_JOIN:
    case LOGICAL_ANY_JOIN:
      static_cast<duckdb::LogicalJoin&>(clause).left_projection_map.clear();
      static_cast<duckdb::LogicalJoin&>(clause).right_projection_map.clear();
      break;
    default: break;
  }
}

}  // namespace

const ConnectorTable* stream_of(const duckdb::LogicalOperator& clause,
                                const std::map<std::string, ConnectorTable>& streams) {
  if (clause.type != duckdb::LogicalOperatorType::LOGICAL_GET) {
    return nullptr;
  }
  const auto entry = clause.Cast<duckdb::LogicalGet>().GetTable();
  if (!entry) {
    return nullptr;
  }
  return find_stream(streams, *entry);
}

bool reads_changing_table(const duckdb::LogicalOperator& clause,
                          const std::map<std::string, ConnectorTable>& streams) {
  const ConnectorTable* const table = stream_of(clause, streams);
  return (table != nullptr && table->is_changing) ||
         std::any_of(clause.children.begin(), clause.children.end(),
                     [&](const auto& child) { return reads_changing_table(*child, streams); });
}

void refuse_row_ids(const duckdb::LogicalOperator& clause,
                    const std::map<std::string, ConnectorTable>& streams) {
  if (const ConnectorTable* const table = stream_of(clause, streams)) {
    for (const auto& column : clause.Cast<duckdb::LogicalGet>().GetColumnIds()) {
      if (column.IsVirtualColumn()) {
        throw duckdb::BinderException(
            "%s is a stream, whose rows have no rowid. Use one of its columns", table->name);
      }
    }
  }
  for (const auto& child : clause.children) {
    refuse_row_ids(*child, streams);
  }
}

std::vector<duckdb::LogicalOperator*> Planner::inputs_of(duckdb::LogicalOperator& clause) const {
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_LIMIT) {
    if (duckdb::LogicalOperator* const order = order_of(*clause.children[0])) {
      return {order->children[0].get()};
    }
  }
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN &&
      is_fixed(*clause.children[1], {}, true)) {
    duckdb::LogicalOperator& left = *clause.children[0];
    const bool is_numbered = numbers_rows_for(left, clause.Cast<duckdb::LogicalComparisonJoin>());
    return {is_numbered ? left.children[0].get() : &left};
  }
  std::vector<duckdb::LogicalOperator*> inputs;
  for (const auto& child : clause.children) {
    inputs.push_back(child.get());
  }
  return inputs;
}

bool Planner::is_fixed(const duckdb::LogicalOperator& clause, std::vector<duckdb::TableIndex> ctes,
                       bool is_correlated) const {
  using enum duckdb::LogicalOperatorType;
  switch (clause.type) {
    case LOGICAL_GET: return stream_of(clause, tables_) == nullptr;
    case LOGICAL_CTE_REF:
      return std::count(ctes.begin(), ctes.end(), clause.Cast<duckdb::LogicalCTERef>().cte_index) >
             0;
    case LOGICAL_DELIM_GET: return is_correlated && !flows_.contains(&clause);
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

bool Planner::is_live(const duckdb::LogicalOperator& clause) const {
  if (const ConnectorTable* const table = stream_of(clause, tables_)) {
    return live_.contains(table->name);
  }
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_GET) {
    return flows_.contains(&clause);
  }
  return std::any_of(clause.children.begin(), clause.children.end(),
                     [this](const auto& child) { return is_live(*child); });
}

std::vector<Planner::NodeOutput*> Planner::flows_below(const duckdb::LogicalOperator& clause) {
  if (const auto found = flows_.find(&clause); found != flows_.end()) {
    return {&found->second};
  }
  std::vector<NodeOutput*> flows;
  for (const auto& child : clause.children) {
    const std::vector<NodeOutput*> more = flows_below(*child);
    flows.insert(flows.end(), more.begin(), more.end());
  }
  return flows;
}

std::optional<Planner::PerWindowPlan> Planner::apart(duckdb::LogicalOperator& clause) {
  const std::vector<NodeOutput*> inputs = flows_below(clause);
  for (NodeOutput* const input : inputs) {
    expand(*input);
  }
  for (size_t i = 0; !inputs.empty() && i < inputs[0]->columns.size(); ++i) {
    const auto time = times_.of(inputs[0]->columns[i]);
    if (auto found = time && time->names_window() ? apart_by(*time, clause) : std::nullopt) {
      return found;
    }
  }
  return std::nullopt;
}

std::optional<Planner::PerWindowPlan> Planner::apart_by(const TimeColumn& window,
                                                        duckdb::LogicalOperator& clause) {
  const std::vector<NodeOutput*> inputs = flows_below(clause);
  if (window.names_session() && inputs.size() > 1) {
    // Sessions of different inputs end at different times, so no per-window query can combine them.
    return std::nullopt;
  }
  PerWindowPlan result{{}, times_};
  for (const NodeOutput* const input : inputs) {
    const auto& columns = input->columns;
    const auto found = std::find_if(columns.begin(), columns.end(), [&](const auto& one) {
      const auto time = result.times.of(one);
      return time && time->names_window() && time->size == window.size &&
             (input != inputs[0] || time->window == window.window);
    });
    if (found == columns.end()) {
      return std::nullopt;
    }
    const TimeColumn time = *result.times.of(*found);
    result.times.keep_only(time.window, columns);
    result.windows.push_back({time.size, time.size, static_cast<size_t>(found - columns.begin()),
                              time.kind == TimeColumn::Kind::kEnd ? time.size : 0,
                              time.names_session()});
  }
  const auto is_input = [this](const auto& one) { return flows_.contains(&one); };
  if (!result.times.are_apart(clause, is_input)) {
    return std::nullopt;
  }
  return result;
}

Planner::NodeOutput Planner::close(duckdb::LogicalOperator& clause) {
  const std::optional<PerWindowPlan> windows = apart(clause);
  QueryDraft draft = draft_of(clause);
  PlanNode node;
  node.kind = PlanNode::Kind::kQuery;
  for (const NodeOutput& input : draft.inputs) {
    node.inputs.push_back(input.node);
  }
  if (windows) {
    node.windows = windows->windows;
  } else {
    node.windows = std::vector<WindowSpec>(std::max<size_t>(node.inputs.size(), 1));
  }
  node.text = "query\n" + draft.plan->ToString();
  node.query = query_of(std::move(draft), names_of(clause));
  const NodeOutput flow{nodes_.size(), clause.GetColumnBindings(), clause.types};
  nodes_.push_back(std::move(node));
  forget_times(flow);
  for (const auto& column : flow.columns) {
    const auto time = windows ? windows->times.of(column) : std::nullopt;
    if (time && time->kind != TimeColumn::Kind::kEvent && !time->is_optional) {
      times_.set(column, *time);
    }
  }
  return flow;
}

Planner::QueryDraft Planner::draft_of(const duckdb::LogicalOperator& clause) {
  QueryDraft draft;
  context_.RunFunctionInTransaction([&] { draft.plan = clause.Copy(context_); });
  add_scans(clause, draft.plan, draft);
  clear_projection_maps(*draft.plan);
  refuse_sessions(*draft.plan);
  return draft;
}

void Planner::add_scans(const duckdb::LogicalOperator& clause,
                        duckdb::unique_ptr<duckdb::LogicalOperator>& copy, QueryDraft& draft) {
  const auto found = flows_.find(&clause);
  if (found == flows_.end()) {
    for (size_t i = 0; i < clause.children.size(); ++i) {
      add_scans(*clause.children[i], copy->children[i], draft);
    }
    return;
  }
  NodeOutput& flow = found->second;
  expand(flow);
  // Replace the streaming input by a scan of buffered rows. DuckDB identifies each scan in a plan
  // by a table index, so choose one above all that DuckDB has assigned.
  draft.scans.emplace_back(1'000'000 + draft.scans.size());
  draft.inputs.push_back(flow);
  copy = duckdb::make_uniq<duckdb::LogicalColumnDataGet>(
      draft.scans.back(), flow.types,
      duckdb::make_uniq<duckdb::ColumnDataCollection>(context_, flow.types));
}

std::shared_ptr<WindowQuery> Planner::query_of(QueryDraft draft, Expressions columns) const {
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
// extra input with the distinct values of the outer columns that it refers to. feed_subquery()
// replaces that input by a stream of those values.
void Planner::decorrelate(duckdb::LogicalComparisonJoin& join) {
  duckdb::LogicalOperator& left = *join.children[0];
  if (!is_null_safe(join) || join.delim_flipped) {
    throw NotStreamableError{
        "this correlated subquery needs all rows of its input at once. Rewrite it with NOT "
        "EXISTS or a join"};
  }
  cut(left);
  if (!flows_.contains(&left)) {
    flows_[&left] = close(left);
  }
  expand(flows_.at(&left));
  feed_subquery(
      join.children[1], join,
      join.join_type == duckdb::JoinType::MARK || join.join_type == duckdb::JoinType::SEMI);
  join.type = duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN;
  join.duplicate_eliminated_columns.clear();
}

// A correlated subquery is computed for all values of the outer columns at once. Replaces each
// place where the subquery reads the outer query's values (LOGICAL_DELIM_GET) by a stream of those
// values. They are deduplicated unless `may_repeat` is true, which means that only the existence of
// a result row matters, as in EXISTS.
void Planner::feed_subquery(duckdb::unique_ptr<duckdb::LogicalOperator>& clause,
                            const duckdb::LogicalComparisonJoin& join, bool may_repeat) {
  using enum duckdb::LogicalOperatorType;
  if (clause->type != LOGICAL_DELIM_GET) {
    may_repeat &= clause->type == LOGICAL_PROJECTION || clause->type == LOGICAL_FILTER ||
                  clause->type == LOGICAL_COMPARISON_JOIN || clause->type == LOGICAL_CROSS_PRODUCT;
    const size_t own = clause->type == LOGICAL_DELIM_JOIN ? 1 : clause->children.size();
    for (size_t i = 0; i < own; ++i) {
      feed_subquery(clause->children[i], join, may_repeat);
    }
    return;
  }
  const NodeOutput& left = flows_.at(join.children[0].get());
  NodeOutput flow{0, clause->GetColumnBindings(), clause->types};
  Expressions columns;
  for (const auto& value : join.duplicate_eliminated_columns) {
    if (const auto time = times_.of_column(*value)) {
      times_.set(flow.columns[columns.size()], *time);
    }
    columns.push_back(resolve(*value, left));
  }
  if (left.is_updating()) {
    flow = as_updating(flow);
    columns.push_back(std::move(columns_of(left).back()));
  }
  flow.node = map(left.node, {}, std::move(columns), "values for the subquery");
  flows_[clause.get()] = flow;
  if (!may_repeat) {
    auto distinct = duckdb::make_uniq<duckdb::LogicalDistinct>(names_of(*clause),
                                                               duckdb::DistinctType::DISTINCT);
    distinct->children.push_back(std::move(clause));
    distinct->ResolveOperatorTypes();
    clause = std::move(distinct);
  }
}

}  // namespace quorate::stream::kernel
