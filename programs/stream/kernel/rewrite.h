// SPDX-License-Identifier: Apache-2.0
// Functions that normalize a query's logical plan, so that the stream planner has fewer cases to
// handle. DuckDB's optimizer has similar rules, but they cannot be used: they would also push
// filters into stream scans and through the SQL macros that define time windows.
#pragma once

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

// Marks every deterministic CTE for inlining. Call this before DuckDB's optimizer runs. Inlining
// duplicates no work, because the stream planner computes identical subplans only once.
void inline_ctes(duckdb::LogicalOperator& op);

// Moves WHERE conditions into the inner joins below them, so that `FROM a, b WHERE a.k = b.k`
// becomes an equi-join. `WHERE x IN (...)` becomes a semi join. Call it after the optimizer.
void move_conditions_into_joins(duckdb::unique_ptr<duckdb::LogicalOperator>& op);

[[nodiscard]] bool is_volatile(const duckdb::LogicalOperator& op);

}  // namespace quorate::stream::kernel
