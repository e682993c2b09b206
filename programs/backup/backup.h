// SPDX-License-Identifier: Apache-2.0
// The commands "quorate backup" and "quorate restore". The cluster stays online during a backup.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> backup_commands();
[[nodiscard]] std::span<const FlagSpec> restore_flags();
[[nodiscard]] ExitCode backup_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] ExitCode restore_main(const std::vector<std::string>& words, ConsoleIo& io);

}  // namespace quorate::cli
