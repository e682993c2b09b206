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

}  // namespace quorate::stream
