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
    text += (text.empty() ? "" : ", ") + expression->ToString();
  }
  return text;
}

// The clauses that DuckDB can run over the rows of a window, or of the whole input.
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

// True for the filter of a window, which reports what it leaves out. Within a correlated subquery
// or a CTE, it may need rows of the clauses `above`, and must stay in one query with them.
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

}  // namespace

std::vector<Node> Planner::run(duckdb::unique_ptr<LogicalOperator> plan) {
  context_.RunFunctionInTransaction([&] { check(*plan); });
  move_conditions_into_joins(plan);
  plan->ResolveOperatorTypes();
  cut(*plan);
  if (!flows_.contains(plan.get())) {
    scans_ = flows_below(*plan);
    find_greatest(*plan);
    close(*plan);
    return std::move(nodes_);
  }
  Flow& flow = flows_.at(plan.get());
  expand(flow);
  if (flow.is_updating()) {
    Node& node = nodes_.emplace_back();
    node.kind = Node::Kind::kChanges;
    node.text = "changes";
    node.inputs = {flow.node};
    node.result = format_of(plan->types);
    node.is_updating = true;
  } else if (flow.node + 1 != nodes_.size()) {  // known before: it must be the last
    map(flow.node, {}, columns_of(flow), "result");
  }
  return std::move(nodes_);
}

// A query may run often, each time from a copy of its plan.
void Planner::check(const LogicalOperator& clause) const {
  switch (clause.type) {
    case LogicalOperatorType::LOGICAL_INSERT:
    case LogicalOperatorType::LOGICAL_UPDATE:
    case LogicalOperatorType::LOGICAL_DELETE:
    case LogicalOperatorType::LOGICAL_MERGE_INTO:
      throw duckdb::BinderException(
          "a query cannot change tables: INSERT, UPDATE and DELETE are statements of their own, "
          "without RETURNING");
    case LogicalOperatorType::LOGICAL_GET: {
      try {
        (void)clause.Copy(context_);
      } catch (const duckdb::NotImplementedException&) {
        throw duckdb::BinderException(
            "a query cannot read this file itself. Read it into a table before: "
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
    throw Obstacle{
        "a CTE that is recursive, or that calls a function such as random(), needs all rows. "
        "Write a view"};
  }
  if (clause.type == LogicalOperatorType::LOGICAL_DELIM_JOIN && inputs_of(clause).size() > 1 &&
      is_live(clause)) {
    decorrelate(clause.Cast<duckdb::LogicalComparisonJoin>());
  }
  for (LogicalOperator* const input : inputs_of(clause)) {
    cut(*input);
  }
}

std::optional<Planner::Flow> Planner::choose(LogicalOperator& clause) {
  std::vector<LogicalOperator*> open = inputs_of(clause);
  std::erase_if(open, [this](const auto* one) { return flows_.contains(one) || is_fixed(*one); });
  if (auto flow = open.empty() ? make(clause) : std::nullopt) {
    return flow;
  }
  const bool needs_operator = counts_timeless_rows(clause, path_);
  if (!needs_operator && apart(clause)) {
    return std::nullopt;
  }
  // An aggregate such as list() goes by an ORDER BY below it, so both stay in one query.
  const bool is_aggregate = clause.type == LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY;
  if (!needs_operator && !is_live(clause) &&
      std::any_of(open.begin(), open.end(),
                  [&](LogicalOperator* one) { return is_aggregate || !apart(*one); })) {
    return std::nullopt;
  }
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
  // A fixed table that no lookup can read is a stream which ends at once.
  for (LogicalOperator* const input : inputs_of(clause)) {
    if (!flows_.contains(input)) {
      flows_[input] = close(*input);
    }
  }
  flow = clause.type == LogicalOperatorType::LOGICAL_UNION ? make(clause) : std::nullopt;
  return flow ? flow : update(clause);
}

std::optional<Planner::Flow> Planner::make(LogicalOperator& clause) {
  using enum LogicalOperatorType;
  const std::vector<LogicalOperator*> inputs = inputs_of(clause);
  const auto first = inputs.empty() ? flows_.end() : flows_.find(inputs[0]);
  // To take a row back, an operator without state must compute the same row again.
  if (const auto flows = flows_below(clause);
      is_volatile(clause) &&
      std::any_of(flows.begin(), flows.end(), [](const Flow* one) { return one->is_updating(); })) {
    return std::nullopt;
  }
  switch (clause.type) {
    case LOGICAL_GET: return source(clause.Cast<duckdb::LogicalGet>());
    case LOGICAL_FILTER: return filter(clause.Cast<duckdb::LogicalFilter>(), first->second);
    case LOGICAL_PROJECTION:
      return project(clause.Cast<duckdb::LogicalProjection>(), first->second);
    case LOGICAL_UNNEST: {
      auto flow = panes(clause.Cast<duckdb::LogicalUnnest>(), first->second);
      return flow ? flow : lookup(clause, "unnest " + list_of(clause.expressions));
    }
    case LOGICAL_AGGREGATE_AND_GROUP_BY:
      return aggregate(clause.Cast<duckdb::LogicalAggregate>(), first->second);
    case LOGICAL_UNION: return unite(clause.Cast<duckdb::LogicalSetOperation>());
    case LOGICAL_DELIM_JOIN:
      return inputs.size() == 1 && is_linear(clause, 0)
                 ? std::optional(lookup(clause, text_of_join(clause)))
                 : std::nullopt;
    case LOGICAL_COMPARISON_JOIN:
      return times_.joins_by_window(clause.Cast<duckdb::LogicalComparisonJoin>()) ? std::nullopt
                                                                                  : join(clause);
    case LOGICAL_ASOF_JOIN:
    case LOGICAL_ANY_JOIN:
    case LOGICAL_CROSS_PRODUCT: return join(clause);
    default: return std::nullopt;
  }
}

std::optional<Planner::Flow> Planner::make_waiting(LogicalOperator& clause) {
  const std::vector<Flow*> flows = flows_below(clause);
  if (std::any_of(flows.begin(), flows.end(), [](const Flow* one) { return one->is_updating(); })) {
    return std::nullopt;
  }
  switch (clause.type) {
    case LogicalOperatorType::LOGICAL_WINDOW:
    case LogicalOperatorType::LOGICAL_ORDER_BY: return over(clause);
    case LogicalOperatorType::LOGICAL_LIMIT: return limit(clause.Cast<duckdb::LogicalLimit>());
    case LogicalOperatorType::LOGICAL_COMPARISON_JOIN: return join(clause);  // unlike windows
    default: return std::nullopt;
  }
}

Planner::Flow Planner::source(duckdb::LogicalGet& scan) {
  const Table& table = *stream_of(scan, tables_);
  Node node;
  node.kind = Node::Kind::kSource;
  node.table = node.text = table.name;
  const size_t source = add(std::move(node), "source " + table.name);

  auto& used = used_[table.name];
  used.resize(table.columns.size());
  Flow flow{0, scan.GetColumnBindings(), scan.types};
  Expressions columns;
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    const auto& index = scan.GetColumnIndex(flow.columns[i]);
    if (index.IsVirtualColumn()) {  // count(*) asks for rows, not for columns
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
  if (!table.is_changing) {
    flow.node = map(source, {}, std::move(columns), "columns");
    return flow;
  }
  Flow rows = flow;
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

Planner::Flow Planner::filter(duckdb::LogicalFilter& clause, Flow& input) {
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
  Flow flow{0, clause.GetColumnBindings(), clause.types};
  flow = input.is_updating() ? as_updating(flow) : flow;
  Expressions columns;
  for (const auto& name : names_of(flow)) {
    columns.push_back(resolve(*name, input));
  }
  flow.node = map(input.node, std::move(conditions), std::move(columns), text);
  return flow;
}

Planner::Flow Planner::timed(Flow input, const duckdb::ColumnBinding& time) {
  Node node;
  node.kind = Node::Kind::kTimed;
  node.text = "rows with a time";
  node.inputs = {input.node};
  node.times = {input.add(time, duckdb::LogicalType::TIMESTAMP)};
  node.is_updating = input.is_updating();
  const std::string signature =
      "timed " + std::to_string(input.node) + " " + std::to_string(node.times[0]);
  input.node = add(std::move(node), signature);
  return input;
}

Planner::Flow Planner::project(duckdb::LogicalProjection& clause, Flow& input) {
  expand_unless_named(clause.expressions, {}, input);
  const auto call = std::find_if(clause.expressions.begin(), clause.expressions.end(),
                                 [](const auto& one) { return session_of(*one).has_value(); });
  const auto session = call == clause.expressions.end() ? std::nullopt : session_of(**call);
  const size_t begin = session ? add_session(*session, input) : 0;
  Flow flow{0, clause.GetColumnBindings(), clause.types};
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
      // Rows wait for the end of their session, while their other windows close.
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

// UNNEST makes a row for each element. Where hop() has written it, a row gets the name of its pane
// instead, and is counted once.
std::optional<Planner::Flow> Planner::panes(duckdb::LogicalUnnest& clause, Flow& input) {
  if (clause.expressions.size() != 1) {
    return std::nullopt;
  }
  const auto& list = *clause.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  auto time = times_.of(list);
  if (!time || !time->names_window()) {
    return std::nullopt;
  }
  expand(input);  // rows have the panes of only one window at a time
  Flow flow{0, clause.GetColumnBindings(), clause.types};
  time->window = flow.columns.back().ToString();
  Expressions columns = columns_of(input);
  columns.push_back(resolve(*list.Cast<duckdb::BoundFunctionExpression>().GetChildren()[0], input));
  times_.set(flow.columns.back(), *time);
  flow.node = map(input.node, {}, std::move(columns), "panes");
  return flow;
}

std::optional<Planner::Flow> Planner::unite(duckdb::LogicalSetOperation& clause) {
  std::vector<Flow> inputs;
  for (Flow* const input : flows_below(clause)) {
    expand(*input);
    inputs.push_back(*input);
  }
  if (!clause.setop_all || inputs.size() != clause.children.size()) {
    return std::nullopt;
  }
  const bool is_updating =
      std::any_of(inputs.begin(), inputs.end(), [](const Flow& one) { return one.is_updating(); });
  std::vector<size_t> nodes;
  for (const Flow& input : inputs) {
    Expressions columns = columns_of(input);
    columns.push_back(constant(duckdb::Value(false)));
    nodes.push_back(is_updating && !input.is_updating()
                        ? map(input.node, {}, std::move(columns), "rows that stay")
                        : input.node);
  }
  Flow flow{add_union(nodes), clause.GetColumnBindings(), clause.types};
  forget_times(flow);
  if (is_updating) {
    return as_updating(flow);
  }
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    auto time = times_.of(inputs[0].columns[i]);
    // Each input gives its sessions at other moments, so a union has no whole ones.
    bool same = time && !time->names_session() && time->kind != TimeColumn::Kind::kKey;
    for (size_t input = 1; same && input < inputs.size(); ++input) {
      const auto other = times_.of(inputs[input].columns[i]);
      same = other && other->kind == time->kind && other->size == time->size;
      time->window += same ? other->window : "";
      time->is_sliding |= same && other->is_sliding;
    }
    if (same) {
      times_.set(flow.columns[i], *time);
    }
  }
  return flow;
}

size_t Planner::add_union(const std::vector<size_t>& inputs) {
  Node node;
  node.kind = Node::Kind::kUnion;
  node.text = "union all";
  node.inputs = inputs;
  std::string signature = "union";
  for (const size_t input : inputs) {
    signature += " " + std::to_string(input);
  }
  return add(std::move(node), signature);
}

void Planner::forget_times(const Flow& flow) {
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    if (flow.types[i] == duckdb::LogicalType::TIMESTAMP || times_.of(flow.columns[i])) {
      times_.set(flow.columns[i], {TimeColumn::Kind::kLater, 0, 0});
    }
  }
}

void Planner::expand(Flow& flow) {
  Node node;
  node.kind = Node::Kind::kExpand;
  node.text = "a row for each window";
  Window window;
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
                                  Flow& input) {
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
  for (const auto& column : columns) {  // the text of a constant does not show its type
    signature += " " + column->GetReturnType().ToString();
  }
  Node node;
  node.kind = Node::Kind::kMap;
  node.inputs = {input};
  node.text = std::move(text);
  node.map = std::make_shared<Map>(
      std::make_unique<Map::Body>(context_, std::move(conditions), std::move(columns)));
  return add(std::move(node), signature);
}

size_t Planner::add(Node node, const std::string& signature) {
  const auto [known, fresh] = known_.emplace(signature, nodes_.size());
  if (fresh) {
    nodes_.push_back(std::move(node));
  }
  return known->second;
}

duckdb::unique_ptr<Expression> Planner::resolve(const Expression& expression,
                                                const Flow& input) const {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::VisitExpressionMutable<duckdb::BoundColumnRefExpression>(
      copy, [&](duckdb::BoundColumnRefExpression& column, duckdb::unique_ptr<Expression>& place) {
        const auto found = std::find(input.columns.begin(), input.columns.end(), column.Binding());
        if (found == input.columns.end()) {
          throw duckdb::BinderException("a subquery refers to the query around it: write a join");
        }
        place =
            reference(column.GetReturnType(), static_cast<size_t>(found - input.columns.begin()));
      });
  return copy;
}

Planner::Expressions Planner::columns_of(const Flow& flow) {
  Expressions columns;
  for (size_t i = 0; i < flow.types.size(); ++i) {
    columns.push_back(reference(flow.types[i], i));
  }
  return columns;
}

Planner::Expressions Planner::names_of(const Flow& flow) {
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

Planner::Flow Planner::as_updating(Flow flow) {
  flow.add(own_column(0), duckdb::LogicalType::BOOLEAN);
  return flow;
}

size_t Planner::Flow::add(const duckdb::ColumnBinding& column, const duckdb::LogicalType& type) {
  const auto number =
      static_cast<size_t>(std::find(columns.begin(), columns.end(), column) - columns.begin());
  if (number == columns.size()) {
    columns.push_back(column);
    types.push_back(type);
  }
  return number;
}

}  // namespace quorate::stream::kernel
