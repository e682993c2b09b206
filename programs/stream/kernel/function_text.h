// SPDX-License-Identifier: Apache-2.0
// The statement that DuckDB cannot parse:
//
//   CREATE FUNCTION name(a TYPE, ...) RETURNS TYPE LANGUAGE python [WITH (...)] AS $$ ... $$
#pragma once

#include <deque>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/functions.h"

namespace quorate::stream::kernel {

struct FunctionText {
  PythonFunction function;  // without its signature
  std::string parameters;   // as the script has them
  std::string result;
};

// Replaces each such statement by a placeholder of the same length, so that the places of all
// errors stay right. Throws if one of them is malformed.
[[nodiscard]] std::deque<FunctionText> take_functions(std::string_view name, std::string& script);
[[nodiscard]] bool is_placeholder(const duckdb::SQLStatement& statement);

// Adds the function to the catalogue. `outside` runs it, and must outlive the database.
void create_function(duckdb::Connection& connection, FunctionText text, Outside& outside);
// Adds get_key() in the same way.
void add_lookups(duckdb::Connection& connection, Outside& outside);
// True for a function of either kind.
[[nodiscard]] bool runs_outside(const duckdb::BoundFunctionExpression& call);

}  // namespace quorate::stream::kernel
