// SPDX-License-Identifier: Apache-2.0
// Numbers, times and names as people read them.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace quorate::runner {

[[nodiscard]] std::string in_words(uint64_t count);       // "1,386"
[[nodiscard]] std::string in_words(Duration duration);    // "0.01 s", "2.6 s", "41 s", "1 min 10 s"
[[nodiscard]] std::string in_seconds(Duration duration);  // "2.605": at most 3 decimals
// "1 test", "2 tests"
[[nodiscard]] std::string in_words(uint64_t count, std::string_view noun);

// The width of a text in characters, not in bytes.
[[nodiscard]] size_t width_of(std::string_view text);
// The text, cut to `width` characters; the beginning or the end is replaced by "…".
[[nodiscard]] std::string without_begin(std::string_view text, size_t width);
[[nodiscard]] std::string without_end(std::string_view text, size_t width);

[[nodiscard]] std::vector<std::string> lines_of(std::string_view text);
// The text without escape sequences and other control characters, except tabs and line ends.
[[nodiscard]] std::string plain_text(std::string_view text);

}  // namespace quorate::runner
