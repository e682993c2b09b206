// SPDX-License-Identifier: Apache-2.0
// Rewrites of a bound query that give the planner fewer shapes to know. DuckDB's own rules for
// these would also move filters into the scans of streams, and through the functions of windows.
#pragma once

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

// Before the optimizer: lets it replace each use of a CTE by a copy. The planner computes equal
// copies once.
void inline_ctes(duckdb::LogicalOperator& clause);

// After the optimizer: makes the conditions of a WHERE those of the inner joins below it, so that
// `FROM a, b WHERE a.k = b.k` is a join by key. `WHERE x IN (...)` becomes a semi join.
void move_conditions_into_joins(duckdb::unique_ptr<duckdb::LogicalOperator>& clause);

[[nodiscard]] bool is_volatile(const duckdb::LogicalOperator& clause);

}  // namespace quorate::stream::kernel
