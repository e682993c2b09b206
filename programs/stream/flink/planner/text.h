// SPDX-License-Identifier: Apache-2.0
// Names, constants and types in the SQL of Apache Flink, and the result of translating a query.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "programs/stream/engine/kernel/batch.h"

namespace quorate::stream::kernel {

// A translated query reads each source through a Flink table of the same name. The parsed value of
// a column is available under the column's name plus this suffix.
inline constexpr const char* kFlinkValueSuffix = "$value";
// This column of a source has the event time in milliseconds. It is Flink's rowtime attribute.
inline constexpr const char* kFlinkRowtime = "$rowtime";
inline constexpr Time kFlinkTimeUnit = 1'000;

struct FlinkQuery {
  std::string select;        // its columns are named r0, r1 and so on
  bool is_updating = false;  // Flink may retract its rows
  // The option state_ttl expires the state of idle keys. True if the query has state that must
  // never expire, such as a sum without GROUP BY.
  bool has_permanent_state = false;
  bool has_session = false;
  bool needs_event_time = false;  // a row whose event time is NULL would give a wrong result
  // The functions of the Python module quorate.flink that it calls.
  std::set<std::string> functions;
  // For a materialized view: the index of the column whose rowtime follows the other columns.
  std::optional<size_t> event_time;
  Time window_delay = 0;  // the total time by which the query's windows can delay a row
};

[[nodiscard]] std::string flink_name(std::string_view name);
[[nodiscard]] std::string flink_string(std::string_view text);
// REQUIRES: the length is a whole number of milliseconds.
[[nodiscard]] std::string flink_interval(Time length);
// Returns the Flink type with the same range of values as a DuckDB type, or "" if there is none.
[[nodiscard]] std::string flink_type(const std::string& type);

// Returns a SQL expression of the given type. Evaluating it fails the job with `message`, followed
// by the value of the expression `detail`. REQUIRES: `detail` does not evaluate to NULL.
[[nodiscard]] std::string flink_error(const std::string& message, const std::string& detail,
                                      const std::string& type);

// Returns SQL that converts milliseconds since 1970 to a timestamp, and fails the job if the year
// is not between 1 and 9999.
[[nodiscard]] std::string flink_timestamp(const std::string& millis);

// Returns the message for a feature that cannot be translated.
[[nodiscard]] inline std::string flink_unsupported_message(const std::string& feature) {
  return "the runner for Flink does not support " + feature;
}

}  // namespace quorate::stream::kernel
