// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate queue".
#pragma once

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> queue_commands();
[[nodiscard]] ExitCode queue_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] ExitCode queue_produce(CommandContext& context);
[[nodiscard]] ExitCode queue_consume(CommandContext& context);
[[nodiscard]] ExitCode queue_peek(CommandContext& context);

[[nodiscard]] ExitCode queue_list(CommandContext& context);
[[nodiscard]] ExitCode queue_info(CommandContext& context);
[[nodiscard]] ExitCode queue_partitions(CommandContext& context);

}  // namespace quorate::cli
