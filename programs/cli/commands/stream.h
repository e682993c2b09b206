// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate stream".
#pragma once

#include <span>

#include "programs/cli/command_context.h"

namespace quorate::cli {

// The entry point of "quorate stream". For commands that run SQL locally, it replaces the process
// with quorate-stream, and returns only if that program cannot be started.
[[nodiscard]] ExitCode stream_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] std::span<const Command> stream_commands();

// ---- internal to the folder ---------------------------------------------------------------------

[[nodiscard]] ExitCode stream_status(CommandContext& context);
[[nodiscard]] ExitCode stream_workers(CommandContext& context);

}  // namespace quorate::cli
