// SPDX-License-Identifier: Apache-2.0
// Translates an aggregate function, in a GROUP BY or with OVER, to the SQL of Apache Flink.
//
// The frequent ones keep a small state. For any other, Flink collects the rows of the group, and
// DuckDB computes the result from them (fallback.h).
#pragma once

#include <vector>

#include "programs/stream/kernel/flink/relation.h"

namespace quorate::stream::kernel {

// Adds the argument of the result to `rows`. `has_retractions` says that rows may leave the group.
[[nodiscard]] FlinkRelation::FunctionCall translate_aggregate(
    FlinkRelation& rows, const duckdb::BoundAggregateExpression& call, bool has_retractions);

struct FlinkArgMinMaxOptions {
  bool is_first = true;
  bool ignores_nulls = false;
  std::string condition = "TRUE";
};
// Returns an aggregate for the value in the first or the last row of an order. Ties are broken by
// the value.
[[nodiscard]] FlinkRelation::FunctionCall translate_arg_min_max(
    FlinkRelation& rows, const duckdb::Expression& value,
    const std::vector<FlinkRelation::SortField>& orders, const FlinkArgMinMaxOptions& options);

// Returns true for an aggregate such as string_agg() without ORDER BY.
[[nodiscard]] bool depends_on_arrival_order(const duckdb::BoundAggregateExpression& call);

}  // namespace quorate::stream::kernel
