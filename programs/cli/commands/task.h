// SPDX-License-Identifier: Apache-2.0
// The commands `quorate runs` and `quorate workers`, which manage sets of tasks and the machines
// that execute them.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "programs/cli/command_context.h"
#include "service/task/answers.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> runs_commands();
[[nodiscard]] ExitCode runs_main(const std::vector<std::string>& words, ConsoleIo& io);
[[nodiscard]] std::span<const Command> workers_commands();
[[nodiscard]] ExitCode workers_main(const std::vector<std::string>& words, ConsoleIo& io);

// ---- internal to the folder ---------------------------------------------------------------------

inline constexpr FlagSpec kPoolFlag = {"--pool", "POOL", "the worker pool (default: 'default')"};

// The duration of one long poll while a command waits for a run to end. It is short, so that if the
// node hangs, the command can switch to another node within --timeout.
inline constexpr Duration kRunLongPollTimeout = Duration::seconds(5);

// The subcommands of "quorate runs" that deal with the tasks of one run or suite.
[[nodiscard]] ExitCode run_submit(CommandContext& context);
[[nodiscard]] ExitCode run_results(CommandContext& context);
[[nodiscard]] ExitCode run_follow(CommandContext& context);
[[nodiscard]] ExitCode run_audit(CommandContext& context);
[[nodiscard]] ExitCode run_tests(CommandContext& context);

// Returns the exit code for the outcome of a run: kRefused unless all tasks have passed.
[[nodiscard]] ExitCode exit_code_of_run(service::task::RunOutcome outcome);
// Formats the counts that are not zero, such as "834 passed, 2 failed".
[[nodiscard]] std::string describe_counts(const service::task::TaskCounts& counts);

}  // namespace quorate::cli
