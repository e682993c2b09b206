// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/json.h"

#include <bit>
#include <cctype>
#include <cstdio>

#include "programs/stream/flink/planner/text.h"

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

std::string unicode_escape_pattern(unsigned code) {
  if (code > 0xffff) {  // a surrogate pair
    return unicode_escape_pattern(0xd7c0 + (code >> 10)) +
           unicode_escape_pattern(0xdc00 + (code & 0x3ff));
  }
  char text[32];
  (void)std::snprintf(text, sizeof(text), R"(\\u(?i:%04x))", code);
  return text;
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
    (void)std::snprintf(text, sizeof(text), R"((?:%s\x{%x}|)", escape, code);
    pattern += text + unicode_escape_pattern(code) + ")";
  }
  return pattern + R"("\s*:)";
}

// Returns a regular expression that skips pieces until `stop` matches or the object ends.
std::string skip_until(const std::string& stop) {
  return "(?:(?!" + stop + ")" + piece_pattern() + ")*+";
}

// Returns the two arguments for one of Flink's REGEXP functions: the column of `path`, and a
// pattern that applies `object` to the outermost object.
std::string regexp_arguments(const JsonPath& path, const std::string& object) {
  std::string pattern = R"(^\s*+)";
  if (path.may_have_schema) {
    pattern +=
        R"((?:\{\s*+"schema"\s*+:\s*+)" + piece_pattern() + R"([\s,]*+"payload"\s*+:\s*+)?+)";
  }
  return path.column + ", " + kernel::flink_string(pattern + object);
}

// The pattern skips to the field at `path`, and matches its value with the expression `value`.
std::string match_arguments(const JsonPath& path, const std::string& value) {
  std::string pattern;
  for (const std::string& key : path.keys) {
    pattern += R"(\{)" + skip_until(key_pattern(key)) + key_pattern(key) + R"(\s*+(?:null|)";
  }
  return regexp_arguments(path, pattern + value + std::string(path.keys.size(), ')'));
}

// The pattern matches if the field at `path` is certainly missing: an object on the path ends
// without the key in any case, and without a key that has an escaped letter, digit or underscore.
std::string absence_arguments(const JsonPath& path) {
  const std::string escaped = R"re("(?=[^"]*\\u00(?:3\d|[46][1-9a-f]|[57][\da]|5f))[^"]*+"\s*:)re";
  std::string pattern;
  for (const std::string& key : path.keys) {
    pattern += R"(\{)" + skip_until("(?i:" + key_pattern(key) + "|" + escaped + ")") + R"((?:\}|)" +
               key_pattern(key) + R"(\s*+)";
  }
  return regexp_arguments(path, pattern + "(?!)" + std::string(path.keys.size(), ')'));
}

// Returns SQL that decodes the escapes \/ and \uXXXX in a JSON text, and keeps the others. It turns
// the text into one JSON string for Flink to decode, in which the other escapes are escaped again.
std::string without_needless_escapes(std::string json) {
  const auto replace = [&json](const std::string& from, const std::string& to) {
    json = "REPLACE(" + json + ", '" + from + "', '" + to + "')";
  };
  const std::string backslash = R"(\u005c)";
  replace(R"(\\)", backslash + backslash);
  replace(R"(\u0022)", R"(\")");
  for (const char letter : std::string_view("\"bfnrt")) {
    replace({'\\', letter}, backslash + letter);
  }
  replace("\"", R"(\")");
  return R"(JSON_VALUE('"' || )" + json + R"( || '"', '$'))";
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
// parses an object or array and prints it again. This SQL removes whitespace, trailing zeros and
// needless escapes instead. It fails the job on the values for which the results could differ.
std::string json_to_varchar(const std::string& json) {
  const std::string string = R"("(?:[^"\\]++|\\(?!u00(?:[01]|5[cC])).)*+")";
  const std::string number = R"((?:0|-?[1-9]\d*|-?(?![\d.]{17}|0[.]0{6})\d++[.]\d++)(?![\d.eE]))";
  const std::string compact = "ARRAY_JOIN(REGEXP_EXTRACT_ALL(" + json + ", '(" + kStringPattern +
                              R"(|[.]\d+?(?=0*+\D)|[^".\s]++)0*+', 1), ''))";
  return "CASE WHEN REGEXP(" + json + ", '^\"') THEN JSON_VALUE(" + json + ", '$') WHEN REGEXP(" +
         json + R"(, '^[\[{](?!(?:[^-"\d]++|)" + string + "|" + number + ")++$)') THEN " +
         kernel::flink_error(
             "Flink cannot read this JSON value as VARCHAR, because it has a number or escape "
             "sequence that the built-in engine might format differently",
             json, "STRING") +
         " WHEN REGEXP(" + json + R"(, '^[\[{]') THEN )" + without_needless_escapes(compact) +
         " ELSE " + json + " END";
}

std::string UsedMessageFields::add(const JsonPath& path, const std::string& type) {
  // Quorate's own engine reads a field in any case, so such a field must not become NULL.
  checks_ += fail_unless(
      "REGEXP(" + match_arguments(path, "") + ") OR REGEXP(" + absence_arguments(path) + ")",
      "the JSON message spells a field in another case, is nested too deeply, or is not an "
      "object. Field name: " +
          path.keys.front() + (path.keys.size() > 1 ? "." + path.keys.back() : ""));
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
std::string UsedMessageFields::from_clause(const std::string& source, bool avoids_unnest) const {
  const std::string message = kMessageColumn;
  const std::string fields = "CASE" +
                             fail_unless("ENCODE(" + message + ", 'UTF-8') = CAST(" + message +
                                             " AS BYTES) AND " + count_keys(message) + " = " +
                                             count_keys("JSON_QUERY(" + message + ", 'lax $')"),
                                         "the message is not valid JSON, or has a duplicate key") +
                             checks_ + " ELSE ARRAY[" + values_ + "] END";
  const std::string messages = " FROM " + kernel::flink_name(source) + " WHERE " + kHasMessage;
  if (avoids_unnest) {
    return " FROM (SELECT *, " + fields + " AS `$array`" + messages +
           ") AS m CROSS JOIN LATERAL TABLE(same_array(`$array`)) AS f(`$fields`)";
  }
  return " FROM (SELECT *" + messages + ") AS m CROSS JOIN UNNEST(ARRAY[" + fields +
         "]) AS f(`$fields`)";
}

}  // namespace quorate::stream::flink
