// SPDX-License-Identifier: Apache-2.0
// Names and texts as they stand in SQL.
#pragma once

#include <map>
#include <string>
#include <string_view>

namespace quorate::stream {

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
