// SPDX-License-Identifier: Apache-2.0
// Drive: executes a test plan on this machine and shows its progress on the terminal.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "programs/runner/plan/run.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {

// Exit codes of `quorate test`. kPassed means that every selected test has run and none failed.
enum class TestExitCode : int {
  kPassed = 0,
  kFailed = 1,
  kUsage = 2,           // the command line is wrong, or there is no test
  kInfrastructure = 3,  // the tests could not be listed or started
  kDeadline = 4,
  kInterrupted = 130,  // 128 + SIGINT, as in shells
};

struct DriverOptions {
  Duration deadline;   // zero: none
  std::string folder;  // for temporary files of the run
  // The command that starts pytest; unset for other tools. With pytest, the list of tests is not
  // known in advance: the pytest processes discover the tests during the run.
  std::optional<runner::LaunchSpec> pytest_command;
  // Each pytest process imports all test files before it runs a test.
  bool imports_all_files = false;
  bool splits_files = false;  // the tests of a file may run in different processes
  // Called with the test files that pytest has found. It must add them to the run.
  std::function<void(const std::vector<std::string>&)> on_files;
  bool is_single_process = false;  // the user has asked for a single, ordinary pytest process
};

struct DriverResult {
  TestExitCode exit_code = TestExitCode::kPassed;
  Instant started_at;
  Duration duration;
  // True if the run was not cut short by a signal, the deadline or an error. `exit_code` then
  // reflects the results of the tests (see exit_code_for()).
  bool ran_to_completion = false;
};

// Returns the exit code of a run that was not interrupted.
[[nodiscard]] TestExitCode exit_code_for(const runner::RunProgressView& run);

[[nodiscard]] DriverResult run_local_tests(runner::LocalRun& run, Terminal& terminal,
                                           const DriverOptions& options);

}  // namespace quorate::worker
