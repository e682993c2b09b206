// SPDX-License-Identifier: Apache-2.0
// Names and texts as they stand in SQL.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::stream {

// The names of fields, and which of them a column has.
//
// Case does not matter in the names of SQL, so a table often has `userid` where the data has
// `userId`. A field whose name differs only in case is that of the column, unless another field is
// spelled exactly like the column.

struct FoundName {
  static constexpr size_t kNone = SIZE_MAX;
  size_t number = kNone;
  bool is_exact = false;
};

// The name among `names`, or else the first one that differs only in case.
[[nodiscard]] FoundName find_name(std::string_view name, const std::vector<std::string>& names);

// "a text", for JSON.
[[nodiscard]] std::string json_text(std::string_view text);

// "a name"
[[nodiscard]] std::string quoted(std::string_view name);
// 'a text'
[[nodiscard]] std::string literal(std::string_view text);
// UTF-8 stays as it is. Anything else is written as SQL shows a BLOB, so that ::BLOB restores it.
[[nodiscard]] std::string as_text(std::string_view bytes);

// Returns a type, as the engine writes it, with other types in the place of these, however deep
// they are in lists and structs.
[[nodiscard]] std::string with_types(std::string_view type,
                                     const std::map<std::string_view, std::string_view>& others);
// True if the type is this one, or has it inside.
[[nodiscard]] bool has_type(std::string_view type, std::string_view part);

}  // namespace quorate::stream
