// SPDX-License-Identifier: Apache-2.0
// Translates a typed expression of DuckDB to the SQL of Apache Flink.
//
// DuckDB's binder has chosen the overload of each function and made all casts explicit. A call is
// accepted only if its name and its types are listed as having the same value in Flink. Every
// computed value is cast to DuckDB's type, so Flink's own rules for types never apply.
#pragma once

#include <functional>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/flink_text.h"

namespace quorate::stream::kernel {

// Throws the error for a feature that cannot be translated. The functions below do so too.
[[noreturn]] void refuse_for_flink(const std::string& feature);

// Returns the name that a column of the plan has in Flink.
using FlinkNames = std::function<std::string(const duckdb::ColumnBinding&)>;
[[nodiscard]] std::string flink_value(const duckdb::Expression& expression,
                                      const FlinkNames& names);
[[nodiscard]] std::string flink_constant(const duckdb::Value& value);
// Prepares a DOUBLE for comparisons and keys. Flink has no order for NaN, which therefore fails the
// job, and would put 0 and -0 into different groups.
[[nodiscard]] std::string flink_comparable(const std::string& number);
// Returns `value`, but fails the job unless the magnitude of the DOUBLE `estimate` is below
// `limit`.
[[nodiscard]] std::string flink_below(double limit, const std::string& estimate,
                                      const std::string& value, const std::string& type);
[[nodiscard]] std::string flink_type_of(const duckdb::LogicalType& type);
// Returns the length of a constant interval, which must be a whole number of milliseconds.
[[nodiscard]] Time flink_length(const duckdb::Expression& interval);
// Returns the start of the tumbling window that contains a time.
[[nodiscard]] std::string flink_floor(const std::string& time, Time length);

}  // namespace quorate::stream::kernel
