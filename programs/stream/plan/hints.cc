// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/hints.h"

#include <algorithm>
#include <cctype>

#include "base/format.h"

namespace quorate::stream {
namespace {

struct ErrorHint {
  std::string_view token;           // the token at which the parser fails
  std::string_view line_substring;  // text that the failing line must contain
  std::string_view text;
};

constexpr std::string_view kCreateTableHint =
    "Write CREATE TABLE name (...) WITH (connector = '...')";
constexpr std::string_view kWindowHint = "Write FROM tumble(table, time, INTERVAL 10 MINUTE)";

constexpr ErrorHint kHints[] = {
    {"FOR", "WATERMARK", "Write WITH (..., watermark = 'time - INTERVAL 5 SECOND')"},
    {"TABLE", "TABLE(", kWindowHint},
    {"TABLE", "(TABLE ", kWindowHint},
    {"NOT", "ENFORCED", "Leave NOT ENFORCED out"},
    {"EMIT", "", "Leave EMIT out: a window emits its rows when it closes"},
    {"CHANGELOG", "",
     "AS CHANGELOG is not supported. Write the result to a sink without a key, which receives its "
     "changes, and read them in another job"},
    {"CORRESPONDING", "",
     "CORRESPONDING is not supported. Select the common columns on both sides"},
    {"SESSION", "GAP",
     "SESSION is not supported as a window frame. Write FROM session(table, time, gap, key)"},
    {"PROCTIME", "", "For the time at which a row arrives, declare a column AS (_arrival)"},
    {"STREAM", "CREATE", kCreateTableHint},
    {"SOURCE", "CREATE", kCreateTableHint},
    {"SINK", "CREATE", kCreateTableHint}};

std::string to_upper(std::string_view text) {
  std::string result(text);
  std::transform(result.begin(), result.end(), result.begin(),
                 [](unsigned char byte) { return static_cast<char>(std::toupper(byte)); });
  return result;
}

}  // namespace

std::string syntax_hint(std::string_view error) {
  const std::string text = to_upper(error);
  if (text.contains("NOT ALLOWED INSIDE OF GENERATED COLUMN")) {
    return "In a computed column, refer to a nested field like this: (payload).sent";
  }
  for (const ErrorHint& hint : kHints) {
    const std::string error_prefix = str_format("SYNTAX ERROR AT OR NEAR \"{}\"\n", hint.token);
    const size_t found = text.find(error_prefix);
    if (found != std::string::npos &&
        text.find(hint.line_substring, found + error_prefix.size()) != std::string::npos) {
      return std::string(hint.text);
    }
  }
  return "";
}

std::string_view memory_advice(const kernel::PlanNode& node) {
  switch (node.kind) {
    case kernel::PlanNode::Kind::kJoin:
      if (node.is_interval_join) {
        return "Join rows that are closer in time";
      }
      return "Join rows that are close in time with BETWEEN, or give the tables "
             "the option keep, which limits how long their rows are retained";
    case kernel::PlanNode::Kind::kSession: return "Use a shorter gap";
    case kernel::PlanNode::Kind::kAggregate:
    case kernel::PlanNode::Kind::kQuery: return "Use shorter windows, or fewer groups";
    default: return "Let idle keys expire with the option state_ttl of the input tables";
  }
}

}  // namespace quorate::stream
