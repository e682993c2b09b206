// SPDX-License-Identifier: Apache-2.0
// Hints for users who write the SQL dialect of another stream processor.
#pragma once

#include <string>
#include <string_view>

namespace quorate::stream {

// Given a syntax error, suggests how to write the construct in our dialect. Returns "" if there is
// no suggestion.
[[nodiscard]] std::string hint_for(std::string_view error);

}  // namespace quorate::stream
