// SPDX-License-Identifier: Apache-2.0
// Entry points of `quorate worker`, which runs a cluster's tasks on this machine, `quorate exec`,
// which runs one command on a worker, and `quorate test`, which runs the tests of a project.
#pragma once

#include <string>
#include <vector>

#include "programs/cli/command_context.h"
#include "programs/cli/completion.h"

namespace quorate::cli {

[[nodiscard]] ExitCode worker_main(const std::vector<std::string>& words, ConsoleIo& io);
// Returns the exit code of the remote command.
[[nodiscard]] ExitCode exec_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] std::span<const FlagSpec> worker_flags();
[[nodiscard]] std::span<const FlagSpec> exec_flags();
[[nodiscard]] std::span<const FlagSpec> test_flags();
[[nodiscard]] std::span<const Subcommand> test_subcommands();

// `words` are the arguments after "test". Returns the exit code.
[[nodiscard]] int test_main(const std::vector<std::string>& words);

}  // namespace quorate::cli
