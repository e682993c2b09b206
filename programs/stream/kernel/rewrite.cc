// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/rewrite.h"

#include <algorithm>

#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {
namespace {

using Clause = duckdb::unique_ptr<duckdb::LogicalOperator>;
using Condition = duckdb::unique_ptr<duckdb::Expression>;

bool is_repeatable(const duckdb::LogicalOperator& clause) {
  std::vector<std::string> calls;
  find_unrepeatable(clause, calls);
  return calls.empty();
}

// Returns true if the clause provides all columns that the condition uses.
bool provides(duckdb::LogicalOperator& clause, const duckdb::Expression& condition) {
  const auto columns = clause.GetColumnBindings();
  bool has_all = true;
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      condition, [&](const duckdb::BoundColumnRefExpression& column) {
        has_all &= std::find(columns.begin(), columns.end(), column.Binding()) != columns.end();
      });
  return has_all;
}

duckdb::LogicalComparisonJoin* join_of_type(duckdb::LogicalOperator& clause,
                                            duckdb::JoinType type) {
  if (clause.type != duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    return nullptr;
  }
  auto& join = clause.Cast<duckdb::LogicalComparisonJoin>();
  return join.join_type == type && !join.HasProjectionMap() ? &join : nullptr;
}

void add_to_join(duckdb::LogicalComparisonJoin& join, Condition condition) {
  using duckdb::BoundComparisonExpression;
  if (BoundComparisonExpression::IsComparison(*condition)) {
    const auto& comparison = condition->Cast<duckdb::BoundFunctionExpression>();
    const duckdb::Expression& left = BoundComparisonExpression::Left(comparison);
    const duckdb::Expression& right = BoundComparisonExpression::Right(comparison);
    for (const size_t side : {0, 1}) {
      if (provides(*join.children[side], left) && provides(*join.children[1 - side], right)) {
        duckdb::JoinCondition compared(left.Copy(), right.Copy(), condition->GetExpressionType());
        if (side == 1) {
          compared.Swap();
        }
        join.conditions.insert(join.conditions.begin(), std::move(compared));
        return;
      }
    }
  }
  join.conditions.emplace_back(std::move(condition));
}

bool is_mark_of(const duckdb::LogicalComparisonJoin& join, const duckdb::Expression& condition) {
  return condition.GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF &&
         condition.Cast<duckdb::BoundColumnRefExpression>().Binding().table_index ==
             join.mark_index;
}

// Moves the condition into a join at or below `clause`. Returns false if no join can take it.
bool move_into(Clause& clause, Condition& condition) {
  const bool is_product = clause->type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT;
  if (clause->type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN) {
    auto& join = clause->Cast<duckdb::LogicalComparisonJoin>();
    if (join.join_type == duckdb::JoinType::MARK && is_mark_of(join, *condition)) {
      join.join_type = duckdb::JoinType::SEMI;
      return true;
    }
    return false;
  }
  if (auto* const mark = join_of_type(*clause, duckdb::JoinType::MARK)) {
    if (is_mark_of(*mark, *condition) && mark->conditions.size() == 1) {
      mark->join_type = duckdb::JoinType::SEMI;
      return true;
    }
  } else if (is_product || join_of_type(*clause, duckdb::JoinType::INNER) != nullptr) {
    for (Clause& child : clause->children) {
      if (provides(*child, *condition)) {
        return move_into(child, condition);
      }
    }
    if (is_product) {
      auto join = duckdb::make_uniq<duckdb::LogicalComparisonJoin>(duckdb::JoinType::INNER);
      join->children = std::move(clause->children);
      clause = std::move(join);
    }
    add_to_join(clause->Cast<duckdb::LogicalComparisonJoin>(), std::move(condition));
    return true;
  } else if (join_of_type(*clause, duckdb::JoinType::SEMI) == nullptr &&
             join_of_type(*clause, duckdb::JoinType::LEFT) == nullptr) {
    return false;
  }
  // For MARK, SEMI and LEFT joins, a condition can only be pushed into the left side.
  return provides(*clause->children[0], *condition) && move_into(clause->children[0], condition);
}

// Converts comparison joins without any comparison into generic joins, since DuckDB cannot run
// them.
void mend_joins(Clause& clause) {
  for (Clause& child : clause->children) {
    mend_joins(child);
  }
  auto* const join = join_of_type(*clause, duckdb::JoinType::INNER);
  if (join != nullptr && std::none_of(join->conditions.begin(), join->conditions.end(),
                                      [](const auto& one) { return one.IsComparison(); })) {
    auto any = duckdb::make_uniq<duckdb::LogicalAnyJoin>(duckdb::JoinType::INNER);
    any->condition = duckdb::JoinCondition::CreateExpression(std::move(join->conditions));
    any->children = std::move(join->children);
    clause = std::move(any);
  }
}

void move_conditions(Clause& clause) {
  for (Clause& child : clause->children) {
    move_conditions(child);
  }
  if (clause->type != duckdb::LogicalOperatorType::LOGICAL_FILTER || clause->HasProjectionMap()) {
    return;
  }
  duckdb::vector<Condition> rest;
  for (Condition& condition : clause->expressions) {
    if (condition->IsVolatile() || !move_into(clause->children[0], condition)) {
      rest.push_back(std::move(condition));
    }
  }
  clause->expressions = std::move(rest);
  if (clause->expressions.empty()) {
    clause = Clause(std::move(clause->children[0]));
  }
}

}  // namespace

bool is_volatile(const duckdb::LogicalOperator& clause) {
  bool found = false;
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      clause, [&found](const Condition* expression) { found |= (*expression)->IsVolatile(); });
  return found;
}

void inline_ctes(duckdb::LogicalOperator& clause) {
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_MATERIALIZED_CTE &&
      is_repeatable(*clause.children[0])) {
    clause.Cast<duckdb::LogicalMaterializedCTE>().materialize =
        duckdb::CTEMaterialize::CTE_MATERIALIZE_NEVER;
  }
  for (const Clause& child : clause.children) {
    inline_ctes(*child);
  }
}

void move_conditions_into_joins(Clause& clause) {
  move_conditions(clause);
  mend_joins(clause);
}

}  // namespace quorate::stream::kernel
