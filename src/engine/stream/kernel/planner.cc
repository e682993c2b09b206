// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/kernel/planner.h"

#include <algorithm>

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

}  // namespace

std::vector<Node> Planner::run(duckdb::unique_ptr<LogicalOperator> plan) {
  context_.RunFunctionInTransaction([&] { check(*plan); });
  auto flow = cut(*plan);
  if (!flow) {
    return finish(std::move(plan));
  }
  expand(*flow);
  if (flow->node + 1 != nodes_.size()) {  // known before: it must be the last
    map(flow->node, {}, columns_of(*flow), "result");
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

std::optional<Planner::Flow> Planner::cut(LogicalOperator& clause) {
  std::vector<std::optional<Flow>> below;
  std::vector<Flow> inputs;
  for (auto& child : clause.children) {
    below.push_back(cut(*child));
    if (below.back()) {
      inputs.push_back(*below.back());
    }
  }
  const bool joins = clause.type == LogicalOperatorType::LOGICAL_COMPARISON_JOIN ||
                     clause.type == LogicalOperatorType::LOGICAL_ASOF_JOIN;
  if (joins && !inputs.empty()) {
    if (auto flow = join(clause, below)) {
      return flow;
    }
  } else if (inputs.size() == clause.children.size()) {
    if (auto flow = make(clause, inputs)) {
      return flow;
    }
  }
  for (size_t i = 0; i < below.size(); ++i) {
    if (below[i]) {
      end_in_scan(*below[i], clause.children[i]);
    }
  }
  return std::nullopt;
}

std::optional<Planner::Flow> Planner::make(LogicalOperator& clause, std::vector<Flow>& inputs) {
  switch (clause.type) {
    case LogicalOperatorType::LOGICAL_GET: return source(clause.Cast<duckdb::LogicalGet>());
    case LogicalOperatorType::LOGICAL_FILTER:
      return filter(clause.Cast<duckdb::LogicalFilter>(), inputs[0]);
    case LogicalOperatorType::LOGICAL_PROJECTION:
      return project(clause.Cast<duckdb::LogicalProjection>(), inputs[0]);
    case LogicalOperatorType::LOGICAL_UNNEST:
      return panes(clause.Cast<duckdb::LogicalUnnest>(), inputs[0]);
    case LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY:
      return aggregate(clause.Cast<duckdb::LogicalAggregate>(), inputs[0]);
    case LogicalOperatorType::LOGICAL_UNION:
      return unite(clause.Cast<duckdb::LogicalSetOperation>(), inputs);
    default: return std::nullopt;
  }
}

std::optional<Planner::Flow> Planner::source(duckdb::LogicalGet& scan) {
  const auto entry = scan.GetTable();
  const Table* const found = entry ? find_stream(tables_, *entry) : nullptr;
  if (found == nullptr) {
    return std::nullopt;
  }
  const Table& table = *found;
  if (table.is_changing) {
    throw duckdb::BinderException("table %s changes its rows, which no query can read", table.name);
  }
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
      columns.push_back(
          duckdb::make_uniq<duckdb::BoundConstantExpression>(duckdb::Value(flow.types[i])));
      continue;
    }
    const size_t column = index.GetPrimaryIndex();
    used[column] = true;
    columns.push_back(reference(flow.types[i], column));
    if (table.columns[column].name == table.event_time) {
      times_.set(flow.columns[i], {TimeColumn::Kind::kEvent, table.keep, 0});
    }
  }
  flow.node = map(source, {}, std::move(columns), "columns");
  return flow;
}

Planner::Flow Planner::filter(duckdb::LogicalFilter& clause, Flow& input) {
  expand_unless_named(clause.expressions, clause.GetColumnBindings(), input);
  Expressions conditions;
  for (const auto& condition : clause.expressions) {
    conditions.push_back(resolve(*condition, input));
  }
  Flow flow{0, clause.GetColumnBindings(), clause.types};
  Expressions columns;
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    columns.push_back(
        resolve(duckdb::BoundColumnRefExpression(flow.types[i], flow.columns[i]), input));
  }
  flow.node = map(input.node, std::move(conditions), std::move(columns),
                  "where " + list_of(clause.expressions));
  return flow;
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
  flow.node = map(input.node, {}, std::move(columns), "select " + list_of(clause.expressions));
  return flow;
}

// UNNEST makes a row for each element. It is an operator only where hop() has written it: there a
// row gets the name of its pane instead, and is counted once.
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

std::optional<Planner::Flow> Planner::unite(duckdb::LogicalSetOperation& clause,
                                            std::vector<Flow>& inputs) {
  if (!clause.setop_all) {
    return std::nullopt;
  }
  Node node;
  node.kind = Node::Kind::kUnion;
  node.text = "union all";
  std::string signature = "union";
  for (Flow& input : inputs) {
    expand(input);
    node.inputs.push_back(input.node);
    signature += " " + std::to_string(input.node);
  }
  Flow flow{add(std::move(node), signature), clause.GetColumnBindings(), clause.types};
  for (size_t i = 0; i < flow.columns.size(); ++i) {
    auto time = times_.of(inputs[0].columns[i]);
    // Each input gives its sessions at other moments, so a union has no whole ones.
    bool same = time && !time->names_session() && time->kind != TimeColumn::Kind::kKey;
    for (size_t input = 1; same && input < inputs.size(); ++input) {
      const auto other = times_.of(inputs[input].columns[i]);
      same = other && other->kind == time->kind && other->size == time->size;
      time->window += same ? other->window : "";
    }
    if (same) {
      times_.set(flow.columns[i], *time);
    }
  }
  return flow;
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

duckdb::unique_ptr<LogicalOperator> Planner::make_scan(
    duckdb::TableIndex index, const duckdb::vector<duckdb::LogicalType>& types) const {
  auto scan = duckdb::make_uniq<duckdb::LogicalColumnDataGet>(
      index, types, duckdb::make_uniq<duckdb::ColumnDataCollection>(context_, types));
  scan->ResolveOperatorTypes();
  return scan;
}

size_t Planner::end_in_scan(Flow& flow, duckdb::unique_ptr<LogicalOperator>& clause) {
  expand(flow);
  const duckdb::TableIndex index(1'000'000 + scans_.size());  // above all that the binder gave
  auto scan = make_scan(index, flow.types);
  const auto columns = scan->GetColumnBindings();
  replacer_.AddReplacements(flow.columns, columns);
  for (size_t i = 0; i < columns.size(); ++i) {
    if (const auto time = times_.of(flow.columns[i])) {
      times_.set(columns[i], *time);
    }
  }
  clause = std::move(scan);
  scans_.push_back({flow.node, columns, flow.types});
  scan_indexes_.push_back(index);
  return scans_.size() - 1;
}

std::vector<Node> Planner::finish(duckdb::unique_ptr<LogicalOperator> plan) {
  replacer_.VisitOperator(*plan);
  refuse_sessions(*plan);
  find_greatest(*plan);
  Node node;
  node.kind = Node::Kind::kQuery;
  for (const Flow& scan : scans_) {
    node.inputs.push_back(scan.node);
  }
  std::optional<std::vector<Window>> windows;
  for (size_t i = 0; !windows && !scans_.empty() && i < scans_[0].columns.size(); ++i) {
    const auto time = times_.of(scans_[0].columns[i]);
    windows = time && time->names_window() ? windows_like(*time, *plan) : std::nullopt;
  }
  node.windows = windows.value_or(std::vector<Window>(std::max<size_t>(scans_.size(), 1)));
  plan->ResolveOperatorTypes();
  node.text = "query\n" + plan->ToString();
  auto body = std::make_unique<Query::Body>(Query::Body{connection_, std::move(plan), {}});
  for (size_t i = 0; i < scans_.size(); ++i) {
    body->inputs.emplace_back(scan_indexes_[i], scans_[i].types);
  }
  node.query = std::make_shared<Query>(std::move(body));
  nodes_.push_back(std::move(node));
  return std::move(nodes_);
}

std::optional<std::vector<Window>> Planner::windows_like(const TimeColumn& window,
                                                         LogicalOperator& plan) const {
  if (window.names_session() && scans_.size() > 1) {
    return std::nullopt;  // other sessions end at other times
  }
  WindowColumns times = times_;
  std::vector<Window> windows;
  for (const Flow& scan : scans_) {
    const auto found = std::find_if(scan.columns.begin(), scan.columns.end(), [&](const auto& one) {
      const auto time = times.of(one);
      return time && time->names_window() && time->size == window.size &&
             (!windows.empty() || time->window == window.window);
    });
    if (found == scan.columns.end()) {
      return std::nullopt;
    }
    const TimeColumn time = *times.of(*found);
    times.keep_only(time.window, scan.columns);
    windows.push_back({time.size, time.size, static_cast<size_t>(found - scan.columns.begin()),
                       time.kind == TimeColumn::Kind::kEnd ? time.size : 0, time.names_session()});
  }
  return times.are_apart(plan) ? std::optional(windows) : std::nullopt;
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

Planner::Expressions Planner::columns_of(const Flow& flow) const {
  Expressions columns;
  for (size_t i = 0; i < flow.types.size(); ++i) {
    columns.push_back(reference(flow.types[i], i));
  }
  return columns;
}

}  // namespace quorate::stream::kernel
