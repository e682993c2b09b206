// SPDX-License-Identifier: Apache-2.0
// Packed: the output of a task as the cluster keeps it, with at most 64 KiB per task.
//
// A short text is stored as it is, so that curl shows it. A longer one is compressed by gzip, whose
// first two bytes (1f 8b) tell both forms apart.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::tasks {

inline constexpr size_t kPackedBytesMax = 64 * 1024;

// If the text does not fit even when it is compressed, its middle is left out.
[[nodiscard]] std::string pack(std::string_view text);
// Returns nothing if the whole text does not fit.
[[nodiscard]] std::optional<std::string> pack_whole(std::string_view text);
// The result has at most 16 MiB, whatever the bytes are.
[[nodiscard]] std::string unpack(std::string_view packed);

// How the explanation of the outcome of a test is written into the result of a task. People read
// the message of a task as it is: its first line is what went wrong, with the place in front.

inline constexpr size_t kMessageBytesMax = 4 * 1024;

[[nodiscard]] std::string message_of(const runner::Report& report);
// The reverse: fills place, message and detail.
void read_message(std::string_view text, runner::Report& report);

}  // namespace quorate::tasks
