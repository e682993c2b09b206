// SPDX-License-Identifier: Apache-2.0
// How the explanation of the outcome of a test is written into the result of a task. People read
// the message of a task as it is: its first line is what went wrong, with the place in front.
#pragma once

#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::tasks {

inline constexpr size_t kMessageBytesMax = 4 * 1024;

[[nodiscard]] std::string message_of(const runner::Report& report);
// The reverse: fills place, message and detail.
void read_message(std::string_view text, runner::Report& report);

}  // namespace quorate::tasks
