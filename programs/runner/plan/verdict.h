// SPDX-License-Identifier: Apache-2.0
// Functions that decide whether a test process has passed, build its environment variables, and
// find the reason for a failure in its output. The verdict and the environment follow CTest's
// rules.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// How a process ended, and what its output contained.
struct ProcessExit {
  int exit_code = 0;
  int signal = 0;  // zero: it exited normally
  bool timed_out = false;
  bool could_not_start = false;       // its program could not be executed
  bool matched_pass_pattern = false;  // one of VerdictRules::pass_patterns matched
  bool matched_fail_pattern = false;
  bool matched_skip_pattern = false;
};

// Sets the outcome and the message of `report` from how the process ended. The rules apply in
// CTest's order: death by a signal is a failure even with WILL_FAIL, and PASS_REGULAR_EXPRESSION
// overrides the exit code.
void apply_verdict_rules(const VerdictRules& rules, const ProcessExit& process_exit,
                         AttemptReport& report);

// Returns the failure report for a test whose process exited before the test had a result.
// `report` is what is known so far. A message in it, such as why the process could not start, is
// kept.
[[nodiscard]] AttemptReport crash_report(AttemptReport report, const ProcessExit& process_exit,
                                         Duration duration);

// The prefix of the error message for a program that cannot be executed. Clients check for this
// prefix in a worker's result, to distinguish that case from a program that ran and failed.
inline constexpr std::string_view kCannotRunPrefix = "cannot run ";

// Returns a text such as "exit code 3" or "signal 11 (SIGSEGV)".
[[nodiscard]] std::string describe(const ProcessExit& process_exit);
[[nodiscard]] std::string_view name_of_signal(int number);
// Returns the exit code as a shell shows it: 128 + the signal number for a killed process.
[[nodiscard]] uint32_t shell_exit_code(const ProcessExit& process_exit);

using Environment = std::map<std::string, std::string, std::less<>>;

// Returns `inherited` with the command's additions and modifications applied.
[[nodiscard]] Environment environment_of(const LaunchSpec& command, const Environment& inherited);

// Fills in the source location, message and detail of a failed test from its output, unless they
// are already set. Recognizes the formats of GoogleTest, Catch2, doctest and assert(). For other
// output, it uses the last lines.
void extract_failure_details(AttemptReport& report);

}  // namespace quorate::runner
