// SPDX-License-Identifier: Apache-2.0
// The commands that apply to the whole cluster, not to one service.
#pragma once

#include <string>
#include <vector>

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] ExitCode cluster_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] ExitCode top_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] ExitCode user_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] ExitCode token_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] std::span<const Command> cluster_commands();
[[nodiscard]] std::span<const Command> user_commands();
[[nodiscard]] std::span<const Command> token_commands();
[[nodiscard]] std::span<const FlagSpec> top_flags();

// Returns the ConsoleIo that uses the process's standard input, output and error.
[[nodiscard]] ConsoleIo standard_io();

}  // namespace quorate::cli
