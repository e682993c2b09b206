// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/text.h"

#include <cstdlib>

#include "base/format.h"

namespace quorate::stream::kernel {
namespace {

std::string enclosed_in(char quote, std::string_view text) {
  std::string result_column(1, quote);
  for (const char byte : text) {
    result_column.append(byte == quote ? 2 : 1, byte);
  }
  return result_column + quote;
}

}  // namespace

std::string flink_identifier(std::string_view name) { return enclosed_in('`', name); }

std::string flink_string(std::string_view text) { return enclosed_in('\'', text); }

// An INTERVAL literal in Flink is limited to 999 days, so a longer interval is written as a sum.
std::string flink_interval(Time length) {
  const long long millis = std::abs(length) / kFlinkTimeUnitMicros;
  const long long days = millis / 86'400'000;
  const char* const sign = length < 0 ? "-" : "";
  const std::string text = str_format("INTERVAL '{}{} {:02}:{:02}:{:02}.{:03}' DAY(3) TO SECOND(3)",
                                      sign, days % 1'000, millis / 3'600'000 % 24,
                                      millis / 60'000 % 60, millis / 1'000 % 60, millis % 1'000);
  if (days < 1'000) {
    return text;
  }
  return str_format("(INTERVAL '500' DAY(3) * {}{} + {})", sign, days / 1'000 * 2, text);
}

std::string flink_json_string(std::string_view text) {
  std::string result_column = "\"";
  for (const char byte : text) {
    if (static_cast<unsigned char>(byte) < ' ' || byte == '"' || byte == '\\') {
      result_column += str_format("\\u{:04x}", int{byte});
    } else {
      result_column += byte;
    }
  }
  return result_column + '"';
}

void add_item(std::string& list, const std::string& item) {
  if (!list.empty() && !item.empty()) {
    list += ", ";
  }
  list += item;
}

std::string flink_call(std::string_view name, const std::string& descriptor,
                       const std::vector<std::string>& arguments) {
  std::string list = flink_string(name) + ", " + flink_string(descriptor);
  for (const std::string& argument : arguments) {
    add_item(list, argument);
  }
  return "`$call`(" + list + ")";
}

// For an inner join, Flink would move a later filter into the call, and then reject it.
std::string flink_async_join(const std::string& call, const std::string& result_column) {
  return str_format(" LEFT JOIN LATERAL TABLE({}) AS {}_row({}) ON TRUE", call, result_column,
                    result_column);
}

std::string flink_assertion(const std::string& test, const std::string& message) {
  return str_format("(CASE WHEN {} THEN TRUE ELSE {} END)", test,
                    flink_call("error", R"("BOOLEAN")", {flink_string(message)}));
}

}  // namespace quorate::stream::kernel
