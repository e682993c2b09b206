// SPDX-License-Identifier: Apache-2.0
// Encodes the output and the message of a task result for storage in the cluster.
//
// The output is limited to 64 KiB. A short text is stored as is, so that it is readable with curl.
// A longer one is compressed with gzip and recognized by the gzip magic bytes (1f 8b).
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::worker {

inline constexpr size_t kPackedBytesMax = 64 * 1024;

// Encodes a text in at most kPackedBytesMax bytes. Drops the middle of the text if it does not fit
// even after compression.
[[nodiscard]] std::string pack(std::string_view text);
// Like pack(), but returns nullopt instead of dropping a part of the text.
[[nodiscard]] std::optional<std::string> pack_untruncated(std::string_view text);
// Decodes the result of pack(). Returns at most 16 MiB, even for malicious input.
[[nodiscard]] std::string unpack(std::string_view packed);

inline constexpr size_t kMessageBytesMax = 4 * 1024;

// Formats a report as a human-readable message. The first line has the form "file.cc:12: message",
// and AttemptReport::detail follows on the next lines.
[[nodiscard]] std::string format_message(const runner::AttemptReport& report);
// The inverse of format_message(): sets location, message and detail.
void parse_message(std::string_view text, runner::AttemptReport& report);

}  // namespace quorate::worker
