// SPDX-License-Identifier: Apache-2.0
// Entry points of `quorate worker`, which runs a cluster's tasks on this machine, `quorate exec`,
// which runs one command on a worker, and `quorate test`, which runs the tests of a project.
#pragma once

#include <string>
#include <vector>

#include "cli/completion.h"
#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] ExitCode worker_main(const std::vector<std::string>& words, Io& io);
// Returns the exit code of the remote command.
[[nodiscard]] ExitCode exec_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] std::span<const Flag> worker_flags();
[[nodiscard]] std::span<const Flag> exec_flags();
[[nodiscard]] std::span<const Flag> test_flags();
[[nodiscard]] std::span<const Subcommand> test_subcommands();

// `words` are the arguments after "test". Returns the exit code.
[[nodiscard]] int test_main(const std::vector<std::string>& words);

}  // namespace quorate::cli
