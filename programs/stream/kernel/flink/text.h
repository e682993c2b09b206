// SPDX-License-Identifier: Apache-2.0
// Names, constants and calls in the SQL of Apache Flink, and the results of a translation.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/batch.h"

namespace quorate::stream::kernel {

// A translated query reads each source through a Flink table of the same name. The parsed value of
// a column is available under the column's name plus this suffix.
inline constexpr const char* kFlinkValueSuffix = "$value";
// This column of a source has the event time in milliseconds. It is Flink's rowtime attribute.
inline constexpr const char* kFlinkRowtime = "$rowtime";
inline constexpr Time kFlinkTimeUnitMicros = 1'000;

// A call of a keyed Python function, which runs in flink/java/KeyedOperator.java.
struct FlinkKeyedStep {
  std::string table;  // the query reads the results from this table: `time`, `result` and a rowtime
  std::string function;
  std::string input;  // a query for the event time, the hash of the key and the encoded arguments
};

struct FlinkQuery {
  std::string select;        // its columns are named r0, r1 and so on
  bool is_updating = false;  // Flink may retract its rows
  // The option state_ttl expires the state of idle keys. True if the query has state that must
  // never expire, such as a sum without GROUP BY.
  bool has_permanent_state = false;
  bool has_session = false;
  bool needs_event_time = false;  // a row whose event time is NULL would give a wrong result
  std::vector<FlinkKeyedStep> keyed_steps;  // each one follows the steps that it reads
  // The job parameters that it needs: fixed tables, and the types of Python functions.
  std::map<std::string, std::string> parameters;
  // For a materialized view: the index of the column whose rowtime follows the other columns.
  std::optional<size_t> event_time;
  Time window_delay = 0;  // the total time by which the query's windows can delay a row
};

// An expression over the columns of a source or a sink.
struct FlinkValue {
  std::string sql;
  std::string type = {};        // in DuckDB
  std::string flink_type = {};  // see types.h
  std::string descriptor = {};
  bool is_groupable = false;  // equal values have the same bytes in Flink
  bool may_fail = false;
  std::string join_clause = {};  // `sql` needs this text at the end of the FROM clause
};
using FlinkValues = std::map<std::string, FlinkValue>;

[[nodiscard]] std::string flink_identifier(std::string_view name);
[[nodiscard]] std::string flink_string(std::string_view text);
[[nodiscard]] std::string flink_json_string(std::string_view text);
// REQUIRES: the length is a whole number of milliseconds.
[[nodiscard]] std::string flink_interval(Time length);
// Appends an item to a list that is separated by commas. An empty item is ignored.
void add_item(std::string& list, const std::string& item);

// Returns a call of a function in flink/java/Functions.java, whose result has this descriptor.
[[nodiscard]] std::string flink_call(std::string_view name, const std::string& descriptor,
                                     const std::vector<std::string>& arguments);
// Returns a left join with an asynchronous table function, whose column is named `result_column`.
// It runs in flink/java/BatchOperator.java.
[[nodiscard]] std::string flink_async_join(const std::string& call,
                                           const std::string& result_column);
// Returns a condition that is true if `test` is, and otherwise fails the job with `message`.
[[nodiscard]] std::string flink_assertion(const std::string& test, const std::string& message);

// Returns the message for a feature that cannot be translated.
[[nodiscard]] inline std::string flink_unsupported_message(const std::string& feature) {
  return "the runner for Flink does not support " + feature;
}

}  // namespace quorate::stream::kernel
