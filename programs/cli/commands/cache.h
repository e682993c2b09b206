// SPDX-License-Identifier: Apache-2.0
// The subcommands of "quorate cache", the command-line client of the cache service.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] ExitCode cache_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] std::span<const Command> cache_commands();

}  // namespace quorate::cli
