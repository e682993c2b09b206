// SPDX-License-Identifier: Apache-2.0
// Whole parts of a plan: their properties, and how such a part becomes a query.
#include <algorithm>

#include "programs/stream/kernel/planner.h"

namespace quorate::stream::kernel {
namespace {

// The ORDER BY whose order the rows of this clause have; null: there is none.
duckdb::LogicalOperator* order_of(duckdb::LogicalOperator& clause) {
  using enum duckdb::LogicalOperatorType;
  if (clause.type == LOGICAL_PROJECTION || clause.type == LOGICAL_FILTER) {
    return order_of(*clause.children[0]);
  }
  return clause.type == LOGICAL_ORDER_BY ? &clause : nullptr;
}

// DuckDB numbers the rows for a subquery that uses a nested value of them. The numbers only have to
// differ within one run.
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

// The copy must give all columns of its inputs, also those that the planner has added.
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

const Table* stream_of(const duckdb::LogicalOperator& clause,
                       const std::map<std::string, Table>& streams) {
  if (clause.type != duckdb::LogicalOperatorType::LOGICAL_GET) {
    return nullptr;
  }
  const auto entry = clause.Cast<duckdb::LogicalGet>().GetTable();
  return entry ? find_stream(streams, *entry) : nullptr;
}

bool reads_changing_table(const duckdb::LogicalOperator& clause,
                          const std::map<std::string, Table>& streams) {
  const Table* const table = stream_of(clause, streams);
  return (table != nullptr && table->is_changing) ||
         std::any_of(clause.children.begin(), clause.children.end(),
                     [&](const auto& child) { return reads_changing_table(*child, streams); });
}

void refuse_row_ids(const duckdb::LogicalOperator& clause,
                    const std::map<std::string, Table>& streams) {
  if (const Table* const table = stream_of(clause, streams)) {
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
  if (const Table* const table = stream_of(clause, tables_)) {
    return live_.contains(table->name);
  }
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_GET) {
    return flows_.contains(&clause);
  }
  return std::any_of(clause.children.begin(), clause.children.end(),
                     [this](const auto& child) { return is_live(*child); });
}

std::vector<Planner::Flow*> Planner::flows_below(const duckdb::LogicalOperator& clause) {
  if (const auto found = flows_.find(&clause); found != flows_.end()) {
    return {&found->second};
  }
  std::vector<Flow*> flows;
  for (const auto& child : clause.children) {
    const std::vector<Flow*> more = flows_below(*child);
    flows.insert(flows.end(), more.begin(), more.end());
  }
  return flows;
}

std::optional<Planner::Apart> Planner::apart(duckdb::LogicalOperator& clause) {
  const std::vector<Flow*> inputs = flows_below(clause);
  for (Flow* const input : inputs) {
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

std::optional<Planner::Apart> Planner::apart_by(const TimeColumn& window,
                                                duckdb::LogicalOperator& clause) {
  const std::vector<Flow*> inputs = flows_below(clause);
  if (window.names_session() && inputs.size() > 1) {
    return std::nullopt;  // other sessions end at other times
  }
  Apart result{{}, times_};
  for (const Flow* const input : inputs) {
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
  return result.times.are_apart(clause, is_input) ? std::optional(std::move(result)) : std::nullopt;
}

Planner::Flow Planner::close(duckdb::LogicalOperator& clause) {
  const std::optional<Apart> windows = apart(clause);
  Draft draft = draft_of(clause);
  Node node;
  node.kind = Node::Kind::kQuery;
  for (const Flow& input : draft.inputs) {
    node.inputs.push_back(input.node);
  }
  node.windows =
      windows ? windows->windows : std::vector<Window>(std::max<size_t>(node.inputs.size(), 1));
  node.text = "query\n" + draft.plan->ToString();
  node.query = query_of(std::move(draft), names_of(clause));
  const Flow flow{nodes_.size(), clause.GetColumnBindings(), clause.types};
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

Planner::Draft Planner::draft_of(const duckdb::LogicalOperator& clause) {
  Draft draft;
  context_.RunFunctionInTransaction([&] { draft.plan = clause.Copy(context_); });
  add_scans(clause, draft.plan, draft);
  clear_projection_maps(*draft.plan);
  refuse_sessions(*draft.plan);
  return draft;
}

void Planner::add_scans(const duckdb::LogicalOperator& clause,
                        duckdb::unique_ptr<duckdb::LogicalOperator>& copy, Draft& draft) {
  const auto found = flows_.find(&clause);
  if (found == flows_.end()) {
    for (size_t i = 0; i < clause.children.size(); ++i) {
      add_scans(*clause.children[i], copy->children[i], draft);
    }
    return;
  }
  Flow& flow = found->second;
  expand(flow);
  draft.scans.emplace_back(1'000'000 + draft.scans.size());  // above all that the binder gave
  draft.inputs.push_back(flow);
  copy = duckdb::make_uniq<duckdb::LogicalColumnDataGet>(
      draft.scans.back(), flow.types,
      duckdb::make_uniq<duckdb::ColumnDataCollection>(context_, flow.types));
}

std::shared_ptr<Query> Planner::query_of(Draft draft, Expressions columns) const {
  auto body = std::make_unique<Query::Body>(Query::Body{connection_, nullptr, {}});
  body->plan = duckdb::make_uniq<duckdb::LogicalProjection>(duckdb::TableIndex(3'000'000),
                                                            std::move(columns));
  body->plan->children.push_back(std::move(draft.plan));
  duckdb::ColumnBindingReplacer replacer;
  for (size_t i = 0; i < draft.inputs.size(); ++i) {
    const Flow& input = draft.inputs[i];
    replacer.AddReplacements(input.columns, duckdb::LogicalOperator::GenerateColumnBindings(
                                                draft.scans[i], input.columns.size()));
    body->inputs.emplace_back(draft.scans[i], input.types);
  }
  replacer.VisitOperator(*body->plan);
  body->plan->ResolveOperatorTypes();
  return std::make_shared<Query>(std::move(body));
}

// DuckDB has written the subquery as a query over the distinct values that it uses of the left
// rows. Here these values become a flow.
void Planner::decorrelate(duckdb::LogicalComparisonJoin& join) {
  duckdb::LogicalOperator& left = *join.children[0];
  if (!is_null_safe(join) || join.delim_flipped) {
    throw Obstacle{"this correlated subquery needs all rows. Write NOT EXISTS, or a join"};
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

// `may_repeat`: it only matters whether the subquery has rows, and not how many.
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
  const Flow& left = flows_.at(join.children[0].get());
  Flow flow{0, clause->GetColumnBindings(), clause->types};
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
