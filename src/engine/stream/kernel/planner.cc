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
  Flow flow{0, clause.GetColumnBindings(), clause.types};
  Expressions columns;
  std::optional<size_t> begin;
  const bool has_sessions =
      std::any_of(clause.expressions.begin(), clause.expressions.end(),
                  [](const auto& expression) { return session_of(*expression).has_value(); });
  for (size_t i = 0; i < clause.expressions.size(); ++i) {
    if (const auto session = session_of(*clause.expressions[i])) {
      begin = begin ? begin : add_session(*session, input);
      columns.push_back(
          reference(flow.types[i], *begin + (session->kind == TimeColumn::Kind::kEnd ? 1 : 0)));
      times_.set(flow.columns[i], {session->kind, 0, 0});
      continue;
    }
    columns.push_back(resolve(*clause.expressions[i], input));
    if (auto time = times_.of(*clause.expressions[i])) {
      if (has_sessions && time->kind == TimeColumn::Kind::kEvent) {
        time->kind = TimeColumn::Kind::kLater;  // rows wait for the end of their session
      }
      times_.set(flow.columns[i], *time);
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
  const auto time = times_.of(list);
  if (!time) {
    return std::nullopt;
  }
  Flow flow{0, clause.GetColumnBindings(), clause.types};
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
    const auto time = times_.of(inputs[0].columns[i]);
    const bool same = time && std::all_of(inputs.begin(), inputs.end(), [&](const Flow& input) {
                        const auto other = times_.of(input.columns[i]);
                        return other && other->kind == time->kind && other->size == time->size;
                      });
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
  flow.node = add(std::move(node), "expand " + std::to_string(flow.node));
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
  scans_.push_back(flow);
  scan_indexes_.push_back(index);
  return scans_.size() - 1;
}

std::vector<Node> Planner::finish(duckdb::unique_ptr<LogicalOperator> plan) {
  replacer_.VisitOperator(*plan);
  find_greatest(*plan);
  Node node;
  node.kind = Node::Kind::kQuery;
  for (const Flow& scan : scans_) {
    Window window;
    for (size_t i = 0; i < scan.columns.size(); ++i) {
      const auto time = times_.of(scan.columns[i]);
      if (time && time->names_session()) {
        window.is_whole = scans_.size() == 1;  // others end at other times
      } else if (time && time->names_window()) {
        window = {time->size, time->size, i, time->kind == TimeColumn::Kind::kEnd ? time->size : 0};
      }
    }
    node.inputs.push_back(scan.node);
    node.windows.push_back(window);
  }
  const bool closes =
      !scans_.empty() &&
      std::all_of(node.windows.begin(), node.windows.end(), [&](const auto& one) {
        return (one.is_timed() || one.is_whole) && one.size == node.windows.front().size;
      });
  if (!closes || !times_.are_apart(*plan)) {
    node.windows.assign(std::max<size_t>(node.windows.size(), 1), {});
  }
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

size_t Planner::map(size_t input, Expressions conditions, Expressions columns, std::string text) {
  const std::string signature =
      "map " + std::to_string(input) + " if " + list_of(conditions) + " then " + list_of(columns);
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
