// SPDX-License-Identifier: Apache-2.0
// The memory that jobs may use, and that they use.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace quorate::stream {

// Reads a size such as 512MB or 2GiB. The units are powers of 1024, with or without the i.
[[nodiscard]] std::optional<uint64_t> read_memory_size(std::string_view text);

// The memory of this machine, or of its container if that has less.
[[nodiscard]] uint64_t machine_memory();

// The resident memory of a process and its descendants, without files that they have mapped.
[[nodiscard]] uint64_t memory_of(int process);

}  // namespace quorate::stream
