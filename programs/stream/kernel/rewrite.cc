// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/rewrite.h"

#include <algorithm>

#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {
namespace {

using Clause = duckdb::unique_ptr<duckdb::LogicalOperator>;
using Condition = duckdb::unique_ptr<duckdb::Expression>;

bool is_deterministic(const duckdb::LogicalOperator& op) {
  std::vector<std::string> calls;
  find_nondeterministic(op, calls);
  return calls.empty();
}

// Returns true if the plan operator `op` outputs all columns that the condition uses.
bool provides_columns(duckdb::LogicalOperator& op, const duckdb::Expression& condition) {
  const auto columns = op.GetColumnBindings();
  bool has_all = true;
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      condition, [&](const duckdb::BoundColumnRefExpression& column) {
        has_all &= std::ranges::contains(columns, column.Binding());
      });
  return has_all;
}

// Returns true if the condition uses any output column of the plan operator `op`.
bool uses_columns_of(const duckdb::Expression& condition, duckdb::LogicalOperator& op) {
  const auto columns = op.GetColumnBindings();
  bool has_any = false;
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      condition, [&](const duckdb::BoundColumnRefExpression& column) {
        has_any |= std::ranges::contains(columns, column.Binding());
      });
  return has_any;
}

duckdb::LogicalComparisonJoin* join_of_type(duckdb::LogicalOperator& op, duckdb::JoinType type) {
  if (op.type != duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN) {
    return nullptr;
  }
  auto& join = op.Cast<duckdb::LogicalComparisonJoin>();
  if (join.join_type == type && !join.HasProjectionMap()) {
    return &join;
  }
  return nullptr;
}

void add_to_join(duckdb::LogicalComparisonJoin& join, Condition condition) {
  using duckdb::BoundComparisonExpression;
  if (BoundComparisonExpression::IsComparison(*condition)) {
    const auto& comparison = condition->Cast<duckdb::BoundFunctionExpression>();
    const duckdb::Expression& left = BoundComparisonExpression::Left(comparison);
    const duckdb::Expression& right = BoundComparisonExpression::Right(comparison);
    for (const size_t side : {0, 1}) {
      if (provides_columns(*join.children[side], left) &&
          provides_columns(*join.children[1 - side], right)) {
        duckdb::JoinCondition join_condition(left.Copy(), right.Copy(),
                                             condition->GetExpressionType());
        if (side == 1) {
          join_condition.Swap();
        }
        join.conditions.insert(join.conditions.begin(), std::move(join_condition));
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

// Pushes a filter condition down into a join at or below the plan operator `clause`. Returns false
// if no join can take it.
bool push_into_join(Clause& clause, Condition& condition) {
  const bool is_cross_product = clause->type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT;
  if (clause->type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN) {
    auto& join = clause->Cast<duckdb::LogicalComparisonJoin>();
    if (join.join_type == duckdb::JoinType::MARK && is_mark_of(join, *condition)) {
      join.join_type = duckdb::JoinType::SEMI;
      return true;
    }
    // The left side is the enclosing query, whose rows the subquery only extends or filters.
    // A projection map selects columns by position, and a pushed mark would remove a column.
    const bool may_be_mark =
        condition->GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF;
    return !join.delim_flipped && !(may_be_mark && join.HasProjectionMap()) &&
           !duckdb::IsRightOuterJoin(join.join_type) &&
           provides_columns(*clause->children[0], *condition) &&
           push_into_join(clause->children[0], condition);
  }
  if (auto* const mark_join = join_of_type(*clause, duckdb::JoinType::MARK)) {
    if (is_mark_of(*mark_join, *condition) && mark_join->conditions.size() == 1) {
      mark_join->join_type = duckdb::JoinType::SEMI;
      return true;
    }
  } else if (is_cross_product || join_of_type(*clause, duckdb::JoinType::INNER) != nullptr) {
    for (Clause& child : clause->children) {
      if (provides_columns(*child, *condition)) {
        return push_into_join(child, condition);
      }
    }
    if (is_cross_product) {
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
  // For LEFT, SEMI and MARK joins (DuckDB's form of IN and EXISTS subqueries), a condition can only
  // be pushed into the left side.
  return provides_columns(*clause->children[0], *condition) &&
         push_into_join(clause->children[0], condition);
}

// DuckDB can run a LogicalComparisonJoin only if at least one of its conditions is a comparison.
// This replaces each inner join that breaks this rule with a LogicalAnyJoin.
void convert_to_any_joins(Clause& clause) {
  for (Clause& child : clause->children) {
    convert_to_any_joins(child);
  }
  auto* const join = join_of_type(*clause, duckdb::JoinType::INNER);
  if (join != nullptr && std::ranges::none_of(join->conditions, [](const auto& candidate) {
        return candidate.IsComparison();
      })) {
    auto any_join = duckdb::make_uniq<duckdb::LogicalAnyJoin>(duckdb::JoinType::INNER);
    any_join->condition = duckdb::JoinCondition::CreateExpression(std::move(join->conditions));
    any_join->children = std::move(join->children);
    clause = std::move(any_join);
  }
}

void push_down_conditions(Clause& clause) {
  for (Clause& child : clause->children) {
    push_down_conditions(child);
  }
  if (clause->type != duckdb::LogicalOperatorType::LOGICAL_FILTER || clause->HasProjectionMap()) {
    return;
  }
  duckdb::vector<Condition> rest;
  for (Condition& condition : clause->expressions) {
    if (condition->IsVolatile() || !push_into_join(clause->children[0], condition)) {
      rest.push_back(std::move(condition));
    }
  }
  clause->expressions = std::move(rest);
  if (clause->expressions.empty()) {
    clause = Clause(std::move(clause->children[0]));
  }
}

bool is_inner_join(duckdb::LogicalOperator& op) {
  return op.type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT ||
         join_of_type(op, duckdb::JoinType::INNER) != nullptr;
}

// Scores a join condition for choosing the join order. An equality scores higher, because with any
// other condition the join still compares all pairs of rows.
int score_of(const duckdb::Expression& condition) {
  const auto type = condition.GetExpressionType();
  const bool is_equality = type == duckdb::ExpressionType::COMPARE_EQUAL ||
                           type == duckdb::ExpressionType::COMPARE_NOT_DISTINCT_FROM;
  return is_equality ? 2 : 1;
}

// The inputs and conditions of adjacent inner joins, which may run in any order.
struct FlattenedJoins {
  std::vector<Clause*> inputs;
  std::vector<Condition> conditions;
  // The score of the current join order; higher is better. Each join adds 2 if it has an equality
  // condition, 1 if it has only other conditions, and 0 if it is a cross product.
  int score = 0;

  void add(Clause& clause) {
    if (!is_inner_join(*clause)) {
      inputs.push_back(&clause);
      return;
    }
    add(clause->children[0]);
    add(clause->children[1]);
    auto* const join = join_of_type(*clause, duckdb::JoinType::INNER);
    int best = 0;
    for (size_t i = 0; join != nullptr && i < join->conditions.size(); ++i) {
      conditions.push_back(duckdb::JoinCondition::CreateExpression(join->conditions[i].Copy()));
      best = std::max(best, score_of(*conditions.back()));
    }
    score += best;
  }

  // Scores `next` as the input to join after those in `joined`. The score is 2 if an equality
  // connects `next` to those inputs, 1 if only another condition does, and 0 for a cross product.
  [[nodiscard]] int score_next(const std::vector<Clause*>& joined, Clause* next) const {
    int best = 0;
    for (const Condition& condition : conditions) {
      const auto is_used = [&condition](Clause* input) {
        return uses_columns_of(*condition, **input);
      };
      const auto used_joined_count = std::ranges::count_if(joined, is_used);
      if (used_joined_count > 0 && is_used(next) &&
          std::ranges::count_if(inputs, is_used) == used_joined_count + 1) {
        best = std::max(best, score_of(*condition));
      }
    }
    return best;
  }

  // Chooses a join order greedily. Returns that order if it scores higher than the current order,
  // and otherwise an empty list.
  [[nodiscard]] std::vector<Clause*> better_order() const {
    std::vector<Clause*> order = {inputs.front()};
    int sum = 0;
    for (std::vector<Clause*> rest(inputs.begin() + 1, inputs.end()); !rest.empty();) {
      const auto best =
          std::ranges::max_element(rest, {}, [&](Clause* next) { return score_next(order, next); });
      sum += score_next(order, *best);
      order.push_back(*best);
      rest.erase(best);
    }
    return sum > score ? order : std::vector<Clause*>();
  }
};

// Reorders inner joins to avoid cross products. Reordering changes the order of the output columns.
// It is therefore skipped if a parent operator selects columns by position (`is_positional`).
void order_joins(Clause& clause, bool is_positional) {
  FlattenedJoins tree;
  tree.add(clause);
  if (tree.inputs.size() == 1) {
    const bool is_projection = clause->type == duckdb::LogicalOperatorType::LOGICAL_PROJECTION;
    for (Clause& child : clause->children) {
      order_joins(child, !is_projection && (is_positional || clause->HasProjectionMap()));
    }
    return;
  }
  for (Clause* const input : tree.inputs) {
    order_joins(*input, is_positional);
  }
  const std::vector<Clause*> order = tree.better_order();
  if (is_positional || order.empty() ||
      std::ranges::any_of(tree.conditions,
                          [](const Condition& candidate) { return candidate->IsVolatile(); })) {
    return;
  }
  Clause joined = std::move(*order.front());
  for (size_t i = 1; i < order.size(); ++i) {
    joined =
        duckdb::make_uniq<duckdb::LogicalCrossProduct>(std::move(joined), std::move(*order[i]));
  }
  for (Condition& condition : tree.conditions) {
    if (!push_into_join(joined, condition)) {
      auto filter = duckdb::make_uniq<duckdb::LogicalFilter>(std::move(condition));
      filter->children.push_back(std::move(joined));
      joined = std::move(filter);
    }
  }
  clause = std::move(joined);
}

}  // namespace

bool is_volatile(const duckdb::LogicalOperator& op) {
  bool found = false;
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&found](const Condition* expression) { found |= (*expression)->IsVolatile(); });
  return found;
}

void inline_ctes(duckdb::LogicalOperator& op) {
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_MATERIALIZED_CTE &&
      is_deterministic(*op.children[0])) {
    op.Cast<duckdb::LogicalMaterializedCTE>().materialize =
        duckdb::CTEMaterialize::CTE_MATERIALIZE_NEVER;
  }
  for (const Clause& child : op.children) {
    inline_ctes(*child);
  }
}

void move_conditions_into_joins(Clause& clause) {
  push_down_conditions(clause);
  order_joins(clause, true);
  convert_to_any_joins(clause);
}

}  // namespace quorate::stream::kernel
