// SPDX-License-Identifier: Apache-2.0
// Translates the calls of Python functions to Apache Flink SQL.
//
// A function takes its arguments as an encoded struct (types.h), and returns its result in an
// encoded list. It is called like DuckDB (fallback.h), with "python NAME" in place of a query. The
// job parameter quorate.types.NAME describes a struct of the arguments and the result.
//
// A function in a materialized view must run once for all readers of the view. Flink expands a view
// for each reader, and then merges the steps that are still equal. So no filter of a reader may
// move below the call.
#pragma once

#include "programs/stream/kernel/flink/relation.h"

namespace quorate::stream::kernel {

// Appends a field to `input` for each Python call in `op`, and replaces the call by a reference
// to that field.
void extract_python_calls(duckdb::LogicalOperator& op, FlinkRelation& input);

// Translates the clause `unnest`, whose list is the result of this call of a keyed function.
void call_keyed_function(const duckdb::LogicalOperator& unnest,
                         const duckdb::BoundFunctionExpression& call, FlinkRelation& rows);

// Returns true for a field that extract_python_calls() has appended.
[[nodiscard]] bool is_python_result(const FlinkField& field);

}  // namespace quorate::stream::kernel
