// SPDX-License-Identifier: Apache-2.0
// Suggestions that are added to error messages, to help users fix their SQL scripts.
#pragma once

#include <string>
#include <string_view>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Given a syntax error, suggests how to write the construct in our dialect. Returns "" if there is
// no suggestion.
[[nodiscard]] std::string syntax_hint(std::string_view error);

// Suggests how to reduce the state of an operator that has exceeded the memory limit.
[[nodiscard]] std::string_view memory_advice(const kernel::PlanNode& node);

}  // namespace quorate::stream
