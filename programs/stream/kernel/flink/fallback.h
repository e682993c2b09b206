// SPDX-License-Identifier: Apache-2.0
// Lets DuckDB compute, inside Flink's task managers, what has no counterpart in Flink.
//
// The bound expressions are turned back into SQL, and become a query with one parameter. That
// parameter is a text with one encoded value (types.h) in each line. For each line, the query
// returns an encoded struct with the results. The class flink/java/DuckDb.java runs it.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "programs/stream/kernel/flink/types.h"

namespace quorate::stream::kernel {

// Returns the name that a column of the plan has in Flink.
using FlinkColumnNamer = std::function<std::string(const duckdb::ColumnBinding&)>;

// Takes the SQL of a query and of its input, and returns SQL for the result. The usual one adds a
// duckdb_join() to the FROM clause. The query may also name a Python function (python.h).
using DuckDbCaller = std::function<std::string(const std::string& arguments)>;
// Returns a join that lets DuckDB compute the column `result_column` in batches.
[[nodiscard]] std::string duckdb_join(const std::string& arguments,
                                      const std::string& result_column);
// This DuckDbCaller is allowed in any expression, but runs a query for each row.
[[nodiscard]] std::string call_duckdb_by_row(const std::string& arguments);

// Returns SQL for an encoded struct with the values of the expressions. An error in DuckDB fails
// the job only when flink_member() reads that struct.
[[nodiscard]] std::string call_duckdb(const std::vector<const duckdb::Expression*>& expressions,
                                      const FlinkColumnNamer& names, const DuckDbCaller& caller);

// An aggregate that DuckDB computes from all rows of a group. Its FILTER is left to the caller.
struct DuckDbAggregate {
  DuckDbAggregate(const duckdb::BoundAggregateExpression& call, const FlinkColumnNamer& names);

  // Returns SQL for the result, given an ARRAY of the values of `row`.
  [[nodiscard]] std::string result_sql(const std::string& rows, const DuckDbCaller& caller) const;

  FlinkRow row;  // the columns that the aggregate uses
  std::string query;
  duckdb::LogicalType type;
};

// Fails if the script has changed a setting on which the results of functions depend.
void require_default_settings(duckdb::ClientContext& context);

}  // namespace quorate::stream::kernel
