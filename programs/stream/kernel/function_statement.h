// SPDX-License-Identifier: Apache-2.0
// Parses the statements that DuckDB's parser does not know:
//
//   CREATE FUNCTION name(a TYPE, ...) RETURNS TYPE LANGUAGE python [WITH (...)] AS $$ ... $$
//   CREATE MATERIALIZED VIEW name [WITH (...)] AS query
//   JOIN table FOR SYSTEM_TIME AS OF column [[AS] alias] ON ...
#pragma once

#include <deque>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/functions.h"

namespace quorate::stream::kernel {

struct FunctionStatement {
  PythonFunction function;  // `signature` is not set yet
  std::string parameters;   // as written in the script
  std::string return_type;
};

// Extracts the CREATE FUNCTION statements for Python, which DuckDB cannot parse. Each is replaced
// by a placeholder of the same length, so that error positions stay correct. Throws if a statement
// is malformed.
[[nodiscard]] std::deque<FunctionStatement> extract_functions(std::string_view name,
                                                              std::string& script);
[[nodiscard]] bool is_placeholder(const duckdb::SQLStatement& statement);

// Rewrites each CREATE MATERIALIZED VIEW as CREATE TABLE ... AS, and marks the statement so that
// is_materialized_view() recognizes it. The text keeps its length, to preserve error positions.
void mark_materialized_views(std::string& script);
[[nodiscard]] bool is_materialized_view(const duckdb::SQLStatement& statement);

// Rewrites each FOR SYSTEM_TIME AS OF as DuckDB's clause AT (TIMESTAMP => column). The text keeps
// its length, to preserve error positions. Throws unless a column and ON follow the AS OF.
void mark_temporal_joins(std::string& script);

// Makes a Python function callable from SQL. Its calls are passed to `functions`, which must
// outlive the database. Returns the function with its signature.
[[nodiscard]] PythonFunction create_function(duckdb::Connection& connection,
                                             FunctionStatement statement,
                                             ExternalFunctions& functions);
// Registers the SQL function get_key(name), which reads a key of the cluster through `functions`.
void register_get_key(duckdb::Connection& connection, ExternalFunctions& functions);
// Returns true for a call that DuckDB does not evaluate itself: a Python function or get_key().
[[nodiscard]] bool is_external_call(const duckdb::BoundFunctionExpression& call);
// Returns null unless the expression calls a Python function.
[[nodiscard]] const PythonFunction* python_function_of(const duckdb::Expression& expression);

struct KeyedFunction {
  PythonFunction definition;
  std::function<ExternalFunctions::Call()> instantiate;
};
// Returns null unless the expression calls a keyed function.
[[nodiscard]] const KeyedFunction* keyed_function_of(const duckdb::Expression& expression);
inline constexpr const char* kKeyedCallHint =
    "a keyed function must be called as SELECT unnest(f(time, key, ...)) FROM stream, where time "
    "is the event time of a stream whose rows are final. The only other column that this SELECT "
    "may use is that time";

}  // namespace quorate::stream::kernel
