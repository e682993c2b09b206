// SPDX-License-Identifier: Apache-2.0
// Matching and quoting of names, strings and types, for SQL and JSON.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::stream {

// The result of matching a field name to a column.
//
// SQL names are case-insensitive, so a table often has `userid` where the data has `userId`. A
// field whose name differs only in case matches the column, unless another field matches it
// exactly.
struct ColumnMatch {
  static constexpr size_t kNone = SIZE_MAX;
  size_t index = kNone;
  bool is_exact = false;
};

// Finds the exact name in `names`, or else the first name that differs only in case.
[[nodiscard]] ColumnMatch find_name(std::string_view name, const std::vector<std::string>& names);

// Quotes a string for JSON: "a text".
[[nodiscard]] std::string json_string(std::string_view text);

// Quotes a SQL identifier: "a name".
[[nodiscard]] std::string sql_identifier(std::string_view name);
// Quotes a SQL string literal: 'a text'.
[[nodiscard]] std::string sql_literal(std::string_view text);
// Escapes the bytes like a SQL BLOB (\xFF), so that a cast to BLOB restores them.
[[nodiscard]] std::string escape_as_blob(std::string_view bytes);
// Returns `bytes` unchanged if they are valid UTF-8, and otherwise escape_as_blob().
[[nodiscard]] std::string escape_if_binary(std::string_view bytes);

// Rewrites a DuckDB type name: each type that is a key of `replacements` is replaced by the mapped
// value, even inside nested lists and structs.
[[nodiscard]] std::string replace_types(
    std::string_view type, const std::map<std::string_view, std::string_view>& replacements);
// Returns true if `type` is `part` or contains it.
[[nodiscard]] bool has_type(std::string_view type, std::string_view part);

}  // namespace quorate::stream
