// SPDX-License-Identifier: Apache-2.0
// Hints for people who know the SQL of another stream processor.
#pragma once

#include <string>
#include <string_view>

namespace quorate::stream {

// How to say here what the other dialect says at the place of this syntax error; empty if unknown.
[[nodiscard]] std::string hint_for(std::string_view error);

}  // namespace quorate::stream
