// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate queue".
#pragma once

#include "cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> queue_commands();
[[nodiscard]] ExitCode queue_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] ExitCode queue_produce(CommandContext& session);
[[nodiscard]] ExitCode queue_consume(CommandContext& session);
[[nodiscard]] ExitCode queue_peek(CommandContext& session);

[[nodiscard]] ExitCode queue_list(CommandContext& session);
[[nodiscard]] ExitCode queue_info(CommandContext& session);
[[nodiscard]] ExitCode queue_partitions(CommandContext& session);

}  // namespace quorate::cli
