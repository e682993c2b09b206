// SPDX-License-Identifier: Apache-2.0
// Translates a typed expression of DuckDB to the SQL of Apache Flink.
//
// DuckDB's binder has already chosen the overload of each function and made all casts explicit. A
// table maps the frequent overloads to Flink's SQL, or to flink/java/Functions.java. An expression
// with any other part is computed by DuckDB as a whole (fallback.h). Every computed value has
// DuckDB's type, so Flink's type inference never matters.
#pragma once

#include <string>

#include "programs/stream/kernel/flink/fallback.h"

namespace quorate::stream::kernel {

[[nodiscard]] std::string flink_expression(const duckdb::Expression& expression,
                                           const FlinkColumnNamer& names,
                                           const DuckDbCaller& caller);
[[nodiscard]] bool needs_duckdb(const duckdb::Expression& expression);
// Implements Engine::flink_value(). REQUIRES: a transaction is active.
[[nodiscard]] FlinkValue translate_value(duckdb::ClientContext& context, const FlinkValues& columns,
                                         const std::string& sql, const std::string& result_column);

// Returns SQL that normalizes a float for use in keys and orders. It turns -0 into 0, because Flink
// would put them into different groups. It fails the job on NaN, which Flink cannot order.
[[nodiscard]] std::string flink_comparable(const std::string& number,
                                           const duckdb::LogicalType& type);
// Returns the length of a constant interval, which must be a whole number of milliseconds.
[[nodiscard]] Time flink_duration(const duckdb::Expression& interval);
// Returns the start of the tumbling window that contains a time.
[[nodiscard]] std::string flink_floor(const std::string& time, Time length);

}  // namespace quorate::stream::kernel
