// SPDX-License-Identifier: Apache-2.0
// Verdict: what CTest says of a process that has ended, and the environment that it prepares.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// How a process ended, and what its output contained.
struct Ending {
  int exit_code = 0;
  int signal = 0;  // zero: it ended by itself
  bool timed_out = false;
  bool could_not_start = false;  // its program could not be executed
  bool found_pass = false;       // one of Rules::pass matched
  bool found_fail = false;
  bool found_skip = false;
};

// Fills outcome and message. The order of the rules is CTest's: a signal is a failure even if the
// test is expected to fail, and a pass expression makes the exit code irrelevant.
void judge(const Rules& rules, const Ending& ending, Report& report);

// Returns the report of a test whose process ended before the test had a result. It is always a
// failure. `said` is what is known about the process, such as why it could not start.
[[nodiscard]] Report report_of_crash(Report said, const Ending& ending, Duration duration);

// The message of a program that cannot be executed begins with this. A client of a cluster has only
// the message to tell that from a failure of the program.
inline constexpr std::string_view kCannotRun = "cannot run ";

// "exit code 3", "signal 11 (SIGSEGV)".
[[nodiscard]] std::string describe(const Ending& ending);
[[nodiscard]] std::string_view name_of_signal(int number);
// The exit code that a shell would show: 128 and the number of the signal, if one ended the
// process.
[[nodiscard]] uint32_t code_of(const Ending& ending);

using Environment = std::map<std::string, std::string, std::less<>>;

// The environment of a command: the inherited one with its additions and modifications.
[[nodiscard]] Environment environment_of(const Command& command, const Environment& inherited);

// Explain: finds in the output of a failed test the lines that say why it failed.

// Fills place, message and detail as far as the output has them and they are not known yet. Knows
// GoogleTest, Catch2, doctest and assert(); otherwise the last lines are taken for the reason.
void explain(Report& report);

}  // namespace quorate::runner
