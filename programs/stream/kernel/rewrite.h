// SPDX-License-Identifier: Apache-2.0
// Rewrites that normalize a bound query, so that the planner has fewer cases to handle. DuckDB's
// own rules are not used, because they would also push filters into stream scans and through the
// window macros.
#pragma once

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

// Allows the optimizer to inline every deterministic CTE. Call it before the optimizer. The planner
// computes equal copies only once.
void inline_ctes(duckdb::LogicalOperator& clause);

// Moves WHERE conditions into the inner joins below them, so that `FROM a, b WHERE a.k = b.k`
// becomes an equi-join. `WHERE x IN (...)` becomes a semi join. Call it after the optimizer.
void move_conditions_into_joins(duckdb::unique_ptr<duckdb::LogicalOperator>& clause);

[[nodiscard]] bool is_volatile(const duckdb::LogicalOperator& clause);

}  // namespace quorate::stream::kernel
