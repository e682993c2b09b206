// SPDX-License-Identifier: Apache-2.0
// Formats numbers, durations and text for display.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace quorate::runner {

[[nodiscard]] std::string humanize(uint64_t count);     // "1,386"
[[nodiscard]] std::string humanize(Duration duration);  // "0.01 s", "2.6 s", "41 s", "1 min 10 s"
[[nodiscard]] std::string format_seconds(Duration duration);  // "2.605": at most 3 decimals
// Returns the count with the noun in singular or plural: "1 test", "2 tests".
[[nodiscard]] std::string humanize(uint64_t count, std::string_view noun);

// Returns the number of UTF-8 characters.
[[nodiscard]] size_t width_of(std::string_view text);
// These two functions shorten a text to `width` characters, by replacing its beginning or its end
// with "…".
[[nodiscard]] std::string truncate_begin(std::string_view text, size_t width);
[[nodiscard]] std::string truncate_end(std::string_view text, size_t width);

[[nodiscard]] std::vector<std::string> split_lines(std::string_view text);
// Removes escape sequences and control characters, except for tabs and newlines.
[[nodiscard]] std::string strip_control_codes(std::string_view text);

}  // namespace quorate::runner
