// SPDX-License-Identifier: Apache-2.0
// Drive: runs a plan on this machine while a person watches.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "programs/runner/plan/run.h"
#include "programs/worker/terminal.h"

namespace quorate::cli {

// Exit codes of `quorate test`, besides 0: everything that should have run has passed.
enum class TestExit : int {
  kPassed = 0,
  kFailed = 1,
  kUsage = 2,           // the command line is wrong, or there is no test
  kInfrastructure = 3,  // the tests could not be listed or started
  kDeadline = 4,
  kInterrupted = 130,  // as shells say it
};

struct DriveOptions {
  Duration deadline;   // zero: none
  std::string folder;  // for files that exist during the run
  // With pytest, the tests are found by the processes that run them.
  std::optional<runner::Command> pytest;
  bool whole = false;    // every pytest process imports all files first
  bool divides = false;  // the tests of a file may run in different processes
  // Adds the files that pytest has found to the run.
  std::function<void(const std::vector<std::string>&)> on_files;
};

struct Driven {
  TestExit exit = TestExit::kPassed;
  Instant began;
  Duration duration;
  bool has_ended = false;  // the run began and was not stopped, so `exit` is that of exit_of()
};

// The exit code of a run that was not stopped.
[[nodiscard]] TestExit exit_of(const runner::Progress& run);

[[nodiscard]] Driven drive(runner::Run& run, Terminal& terminal, const DriveOptions& options);

}  // namespace quorate::cli
