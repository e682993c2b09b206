// SPDX-License-Identifier: Apache-2.0
// Amounts: what a task needs or a worker has, as people write it: "cpu=2,memory=4g,gpu=1".
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "cli/arguments.h"
#include "programs/worker/calls.h"

namespace quorate::cli {

struct Amounts {
  uint64_t cpu = 1;
  uint64_t memory = 0;  // bytes
  tasks::Slots slots = {};
};

// `flag` is named in errors.
[[nodiscard]] Result<Amounts> read_amounts(std::string_view text, std::string_view flag);
// "512m", "16g": bytes.
[[nodiscard]] Result<uint64_t> read_bytes(std::string_view text, std::string_view flag);
// The limits of a lease, and of the time of a task.
inline constexpr SpanLimits kTaskSpan = {.min = Duration::millis(1),
                                         .max = Duration::seconds(int64_t{365} * 86'400)};
// "a,b"
[[nodiscard]] std::vector<std::string> read_names(std::string_view text);

}  // namespace quorate::cli
