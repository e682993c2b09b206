// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_json.h"

#include <bit>
#include <cctype>
#include <cstdio>

#include "programs/stream/kernel/flink_text.h"

namespace quorate::stream::flink {
namespace {

// The maximum nesting depth of JSON values that the patterns can match. Java's regular expressions
// cannot recurse, so each level makes the pattern longer.
constexpr int kJsonDepthMax = 16;
// Repetitions of groups must be possessive (*+), or a long message overflows Java's stack.
const std::string kStringPattern = R"("(?:[^"\\]++|\\.)*+")";

// Returns a regular expression for one piece of JSON: a string, a whole object or array, or a run
// of other text, such as numbers, commas and colons.
std::string piece_pattern(int depth = kJsonDepthMax) {
  return R"((?:[^"\[\]{}]++|)" + kStringPattern +
         (depth == 0 ? ")" : R"(|[\[{])" + piece_pattern(depth - 1) + R"(*+[\]}]))");
}

// Returns a regular expression for a JSON key and its colon. Many JSON writers escape characters
// other than letters and digits, so the pattern accepts those characters both literally and
// escaped.
std::string key_pattern(const std::string& key) {
  std::string pattern = "\"";
  for (size_t at = 0; at < key.size();) {
    const auto first = static_cast<unsigned char>(key[at++]);
    if (std::isalnum(first) != 0 || first == '_') {
      pattern += static_cast<char>(first);
      continue;
    }
    unsigned code = first & (0x7fU >> std::countl_one(first));  // decodes UTF-8
    for (int left = std::countl_one(first) - 1; left > 0 && at < key.size(); --left) {
      code = code << 6 | (static_cast<unsigned char>(key[at++]) & 0x3fU);
    }
    const char* escape = "";
    if (code == '"' || code == '\\') {
      escape = R"(\\)";
    } else if (code == '/') {
      escape = R"(\\?)";
    }
    char text[64];
    (void)std::snprintf(text, sizeof(text), R"((?:%s\x{%x}|\\u(?i:%04x)))", escape, code, code);
    pattern += text;
  }
  return pattern + R"("\s*:)";
}

// Returns the two arguments for one of Flink's REGEXP functions: the message column and a pattern.
// The pattern skips to the field at `path`, and matches its value with the regular expression
// `value`.
std::string match_arguments(const JsonPath& path, const std::string& value) {
  std::string pattern = R"(^\s*)";
  for (const std::string& key : path) {
    pattern += R"(\{(?:(?!)" + key_pattern(key) + ")" + piece_pattern() + ")*+" + key_pattern(key) +
               R"(\s*+(?:null|)";
  }
  return kMessageColumn +
         (", " + kernel::flink_string(pattern + value + std::string(path.size(), ')')));
}

std::string fail_unless(const std::string& condition, const std::string& error) {
  return " WHEN (" + condition + ") IS NOT TRUE THEN ARRAY[" +
         kernel::flink_error(error, "SUBSTR(" + std::string(kMessageColumn) + ", 1, 200)",
                             "STRING") +
         "]";
}

// Returns SQL that counts the keys in a JSON text, by counting the colons outside of strings.
// Comparing the counts before and after Flink parses a message reveals duplicate keys.
std::string count_keys(const std::string& json) {
  return "CHAR_LENGTH(REGEXP_REPLACE(" + json + ", '" + kStringPattern + R"(|[^":]++', '')))";
}

// Returns SQL that extracts the JSON text of a field. It uses REGEXP_EXTRACT_ALL, because Flink's
// REGEXP_EXTRACT recompiles the pattern for each row.
std::string extract_field(const JsonPath& path, int depth) {
  // For a value that is nested more than `depth` levels deep, only the opening bracket is
  // extracted. The conversion to the column's type then fails.
  return "REGEXP_EXTRACT_ALL(" +
         match_arguments(path, R"(([-+.\w]++|)" + piece_pattern(depth) + "|.)") + ", 1)[1]";
}

}  // namespace

std::string json_field(const JsonPath& path, const std::string& type) {
  if (type == "VARCHAR") {
    return extract_field(path, kJsonDepthMax);
  }
  return "JSON_UNQUOTE(" + extract_field(path, 0) + ")";
}

// Returns SQL that converts a JSON value to the same VARCHAR as Quorate's own engine. That engine
// parses an object or array and prints it again, whereas this SQL only removes the whitespace. The
// results could differ for some numbers and escape sequences, so the SQL fails the job on those.
std::string json_to_varchar(const std::string& json) {
  const std::string string = R"("(?:[^"\\]++|\\[^u/])*+")";
  const std::string number =
      R"((?:0|-?[1-9]\d*|-?(?![\d.]{17}|0[.]000)\d{1,7}[.](?:0|\d*[1-9]))(?![\d.eE]))";
  return "CASE WHEN REGEXP(" + json + ", '^\"') THEN JSON_VALUE(" + json + ", '$') WHEN REGEXP(" +
         json + R"(, '^[\[{](?!(?:[^-"\d]++|)" + string + "|" + number + ")++$)') THEN " +
         kernel::flink_error(
             "Flink cannot read this JSON value as VARCHAR, because it has a number or escape "
             "sequence that the built-in engine might format differently",
             json, "STRING") +
         " ELSE ARRAY_JOIN(REGEXP_EXTRACT_ALL(" + json + ", '" + kStringPattern +
         R"(|[^"\s]++', 0), '') END)";
}

std::string UsedMessageFields::add(const JsonPath& path, const std::string& type) {
  // A missing field fails the job instead of becoming NULL. The message might have the field with
  // different capitalization, which Quorate's own engine would accept but this pattern does not.
  checks_ += fail_unless("REGEXP(" + match_arguments(path, "") + ")",
                         "a field is missing from the JSON message, or cannot be found because an "
                         "earlier value is nested too deeply. Field name: " +
                             path.front() + (path.size() > 1 ? "." + path.back() : ""));
  if (count_ != 0) {
    values_ += ", ";
  }
  values_ += json_field(path, type);
  return "`$fields`[" + std::to_string(++count_) + "]";
}

// Returns the FROM clause that checks each message and extracts its fields. The fields pass through
// an UNNEST of a one-element array, which acts as an optimization barrier. Without the barrier,
// Flink could apply a query's filter before the checks, and would extract a field again for each
// use.
std::string UsedMessageFields::from_clause(const std::string& source) const {
  const std::string message = kMessageColumn;
  return " FROM (SELECT * FROM " + kernel::flink_name(source) + " WHERE " + kHasMessage +
         ") AS m CROSS JOIN UNNEST(ARRAY[CASE" +
         fail_unless("ENCODE(" + message + ", 'UTF-8') = CAST(" + message + " AS BYTES) AND " +
                         count_keys(message) + " = " +
                         count_keys("JSON_QUERY(" + message + ", 'lax $')"),
                     "the message is not valid JSON, or has a duplicate key") +
         checks_ + " ELSE ARRAY[" + values_ + "] END]) AS f(`$fields`)";
}

}  // namespace quorate::stream::flink
