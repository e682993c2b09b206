// SPDX-License-Identifier: Apache-2.0
// Names and texts as they stand in SQL.
#pragma once

#include <string>
#include <string_view>

namespace quorate::stream {

// "a name"
[[nodiscard]] std::string quoted(std::string_view name);
// 'a text'
[[nodiscard]] std::string literal(std::string_view text);
// UTF-8 stays as it is. Anything else is written as SQL shows a BLOB, so that ::BLOB restores it.
[[nodiscard]] std::string as_text(std::string_view bytes);

}  // namespace quorate::stream
