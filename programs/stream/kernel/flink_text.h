// SPDX-License-Identifier: Apache-2.0
// Names, constants and types in the SQL of Apache Flink, and the result of translating a query.
#pragma once

#include <string>
#include <string_view>

#include "programs/stream/kernel/batch.h"

namespace quorate::stream::kernel {

// A query reads a source as a table of Flink with the same name and columns, and some more. For
// each column, a column with this suffix has the parsed value.
inline constexpr const char* kFlinkValueSuffix = "$value";
// This column of a source has the event time in milliseconds. It is Flink's rowtime attribute.
inline constexpr const char* kFlinkRowtime = "$rowtime";
inline constexpr Time kFlinkTimeUnit = 1'000;

struct FlinkQuery {
  std::string select;        // its columns are named r0, r1 and so on
  bool is_updating = false;  // Flink may retract its rows
  // True if the query has state that state_ttl must not expire, such as a sum without GROUP BY.
  bool has_lasting_state = false;
  bool has_session = false;
  Time window_delay = 0;  // how long its windows hold back a row, in total
};

[[nodiscard]] std::string flink_name(std::string_view name);
[[nodiscard]] std::string flink_string(std::string_view text);
// REQUIRES: the length is a whole number of milliseconds.
[[nodiscard]] std::string flink_interval(Time length);
// Returns the Flink type with the same range of values as a DuckDB type, or "" if there is none.
[[nodiscard]] std::string flink_type(const std::string& type);

// Returns an expression of this type that fails the job with the message and the value `shown`.
// REQUIRES: `shown` is not NULL when the expression is evaluated.
[[nodiscard]] std::string flink_error(const std::string& message, const std::string& shown,
                                      const std::string& type);

// Converts milliseconds since 1970 to a time. The job fails outside of the years 1 to 9999.
[[nodiscard]] std::string flink_time_of(const std::string& millis);

// Returns the message for a feature that cannot be translated.
[[nodiscard]] inline std::string flink_lacks(const std::string& feature) {
  return "the runner for Flink does not support " + feature;
}

}  // namespace quorate::stream::kernel
