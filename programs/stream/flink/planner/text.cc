// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/planner/text.h"

#include <cstdio>
#include <cstdlib>
#include <map>

namespace quorate::stream::kernel {
namespace {

std::string enclosed_in(char quote, std::string_view text) {
  std::string result(1, quote);
  for (const char byte : text) {
    result.append(byte == quote ? 2 : 1, byte);
  }
  return result + quote;
}

}  // namespace

std::string flink_name(std::string_view name) { return enclosed_in('`', name); }

std::string flink_string(std::string_view text) { return enclosed_in('\'', text); }

// An INTERVAL literal in Flink is limited to 999 days, so a longer interval is written as a sum.
std::string flink_interval(Time length) {
  const long long millis = std::abs(length) / kFlinkTimeUnit;
  const long long days = millis / 86'400'000;
  const char* const sign = length < 0 ? "-" : "";
  char text[96];
  (void)std::snprintf(text, sizeof(text),
                      "INTERVAL '%s%lld %02lld:%02lld:%02lld.%03lld' DAY(3) TO SECOND(3)", sign,
                      days % 1'000, millis / 3'600'000 % 24, millis / 60'000 % 60,
                      millis / 1'000 % 60, millis % 1'000);
  if (days < 1'000) {
    return text;
  }
  return "(INTERVAL '500' DAY(3) * " + (sign + std::to_string(days / 1'000 * 2)) + " + " + text +
         ")";
}

// Flink has no function that raises an error. Instead, the message is cast to INT: that fails, and
// Flink's exception quotes the message.
std::string flink_error(const std::string& message, const std::string& detail,
                        const std::string& type) {
  return "CAST(TRIM(CAST(CAST(" + flink_string(message + ": ") + " || CAST(" + detail +
         " AS STRING) AS INT) AS STRING)) AS " + type + ")";
}

std::string flink_timestamp(const std::string& millis) {
  return "CAST(TO_TIMESTAMP_LTZ(CASE WHEN " + millis +
         " NOT BETWEEN -62135596800000 AND 253402300799999 THEN " +
         flink_error("the time is out of range", millis, "BIGINT") + " ELSE " + millis +
         " END, 3) AS TIMESTAMP(6))";
}

std::string flink_type(const std::string& type) {
  static const std::map<std::string, std::string> kTypes = {
      {"BOOLEAN", "BOOLEAN"},       {"TINYINT", "TINYINT"}, {"SMALLINT", "SMALLINT"},
      {"INTEGER", "INT"},           {"BIGINT", "BIGINT"},   {"HUGEINT", "DECIMAL(38, 0)"},
      {"DOUBLE", "DOUBLE"},         {"VARCHAR", "STRING"},  {"DATE", "DATE"},
      {"TIMESTAMP", "TIMESTAMP(6)"}};
  const auto found = kTypes.find(type);
  const bool is_decimal = type.starts_with("DECIMAL(") && type.ends_with(')');
  if (found != kTypes.end()) {
    return found->second;
  }
  if (is_decimal) {
    return type;
  }
  return "";
}

}  // namespace quorate::stream::kernel
