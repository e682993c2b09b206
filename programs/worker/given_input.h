// SPDX-License-Identifier: Apache-2.0
// The standard input of `quorate exec`, which travels to the worker with the command.
#pragma once

#include <string>

#include "base/status.h"

namespace quorate::cli {

// The command, its variables and this must fit into one task.
inline constexpr size_t kGivenInputMax = size_t{128} * 1024;

// Reads standard input to its end. Refuses more than kGivenInputMax bytes.
[[nodiscard]] Result<std::string> read_given_input();

// True if the caller has given this process an input that nobody has read: `date | quorate exec`.
// An input that the calling process uses too, such as a list that a shell reads in a loop, was not
// given to this one.
[[nodiscard]] bool has_unread_input();

}  // namespace quorate::cli
