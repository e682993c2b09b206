// SPDX-License-Identifier: Apache-2.0
// Translates a typed expression of DuckDB to the SQL of Apache Flink.
//
// DuckDB's binder has already chosen the overload of each function and made all casts explicit. A
// call is translated only if that overload is on a list of those known to give the same result in
// Flink. Every computed value is cast to DuckDB's type, so Flink's type inference never matters.
//
// A struct or a list is "packed" into a string, which is also the form in which Python gets it
// (engine/python/quorate_function.py). The string is a sequence of elements:
//
//   element:  [sort key] ["=" text] ","       without "=", the element is NULL
//   text:     the value cast to a string, with "%", "," and "=" percent-encoded
#pragma once

#include <functional>
#include <string>

#include "programs/stream/engine/kernel/duckdb.h"
#include "programs/stream/flink/planner/text.h"

namespace quorate::stream::kernel {

// Throws the error that says that `feature` cannot be translated. The other functions in this file
// may throw the same error.
[[noreturn]] void throw_unsupported_in_flink(const std::string& feature);

// The type of a packed value. Flink reads it as STRING, and the spelling lets us tell them apart.
inline constexpr const char* kFlinkPackedType = "VARCHAR(2147483647)";
// These return SQL that converts a value to an element, a packed list to an ARRAY of its elements,
// and an element to a value.
[[nodiscard]] std::string flink_packed(const std::string& value, const duckdb::LogicalType& type);
[[nodiscard]] std::string flink_elements(const std::string& list);
[[nodiscard]] std::string flink_unpacked(const std::string& element,
                                         const duckdb::LogicalType& type);

// Returns the name that a column of the plan has in Flink.
using FlinkColumnNamer = std::function<std::string(const duckdb::ColumnBinding&)>;
[[nodiscard]] std::string flink_expression(const duckdb::Expression& expression,
                                           const FlinkColumnNamer& names);
[[nodiscard]] std::string flink_constant(const duckdb::Value& value);
// Returns SQL that normalizes a DOUBLE for use in comparisons and keys. It turns -0 into 0, because
// Flink would put them into different groups. It fails the job on NaN, which Flink cannot order.
[[nodiscard]] std::string flink_comparable(const std::string& number);
// Adds an overflow check to the expression `value`. `estimate` is the same number computed as a
// DOUBLE. The returned SQL fails the job if abs(`estimate`) >= `limit`, and otherwise yields
// `value`.
[[nodiscard]] std::string flink_overflow_check(double limit, const std::string& estimate,
                                               const std::string& value, const std::string& type);
[[nodiscard]] std::string flink_type_of(const duckdb::LogicalType& type);
// Returns the length of a constant interval, which must be a whole number of milliseconds.
[[nodiscard]] Time flink_duration(const duckdb::Expression& interval);
// Returns the start of the tumbling window that contains a time.
[[nodiscard]] std::string flink_floor(const std::string& time, Time length);

}  // namespace quorate::stream::kernel
