// SPDX-License-Identifier: Apache-2.0
// TestSpec describes a test to run, and AttemptReport holds the result of one attempt to run it.
// The processes that execute tests are described in process.h.
//
// These types are shared by the planner, the ProcessPool and the reports. They do not depend on how
// a process is started or where a result is shown.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/resource_pool.h"

namespace quorate::runner {

enum class Outcome : uint8_t {
  kPassed,
  kSkipped,
  kExpectedFailure,  // pytest's xfail
  kUnexpectedPass,   // pytest's xpass, if it is not strict
  kFailed,
  kCrashed,  // the process ended before the test did
  kTimedOut,
  kLost,  // every worker that ran the test died or became unreachable
};
inline constexpr size_t kOutcomeCount = 8;

[[nodiscard]] constexpr bool is_failure(Outcome outcome) { return outcome >= Outcome::kFailed; }
// Returns "passed", "timed out" and so on, for summaries and JSON.
[[nodiscard]] std::string_view name_of(Outcome outcome);

// The CTest properties that determine the verdict when a process exits.
struct VerdictRules {
  bool will_fail = false;
  int skip_code = -1;  // negative: none
  // Regular expressions over the output, in CMake's dialect.
  std::vector<std::string> pass_patterns;
  std::vector<std::string> fail_patterns;
  std::vector<std::string> skip_patterns;
  // CTest's TIMEOUT_AFTER_MATCH: when the output matches one of these regular expressions, the
  // test's timeout restarts with the duration `timeout_after_match`.
  std::vector<std::string> timeout_restart_patterns;
  Duration timeout_after_match;

  bool operator==(const VerdictRules&) const = default;
};

// How a process is started and judged.
struct LaunchSpec {
  // The program and its arguments. Empty if there is no program.
  std::vector<std::string> argv;
  std::string folder;                    // working directory; empty: the current one
  std::vector<std::string> environment;  // "NAME=value", added to the inherited one
  // CTest's "NAME=operation:value", applied afterwards.
  std::vector<std::string> environment_modifications;
  std::vector<std::string> required_files;
  std::string input;    // contents of its standard input
  Duration time_limit;  // zero: none
  VerdictRules rules;
  // The name of a ToolAdapter, such as "go", or empty. A command with an adapter is called a suite:
  // it runs many tests, and the adapter extracts their results from its output or report files.
  std::string adapter;
  std::string report_glob;  // glob for the report files of a suite

  bool operator==(const LaunchSpec&) const = default;
};

// The index of a test in its plan.
using TestId = uint32_t;

// Everything that is known about a test before it runs. A suite or a pytest file counts as one test
// here, because its tests are not known until it runs.
struct TestSpec {
  std::string name;
  // The command that runs only this test. If empty, the program named by `family` runs the test.
  LaunchSpec command;
  // Identifies the GoogleTest program that contains the test. Tests with the same family may share
  // a process. Empty if the test always runs in a process of its own.
  std::string family;
  std::string case_name;  // its name in that program, such as "Suite.name"
  // If not empty, the reason why the test cannot run, such as "not built". The test is then
  // reported as failed, or as skipped if `is_disabled` is set.
  std::string unrunnable_reason;
  bool is_disabled = false;

  // The scheduler uses the remaining fields to decide when the test starts.
  Duration expected_duration;  // duration in earlier runs; zero: unknown
  uint32_t slots = 1;
  bool is_serial = false;  // no other test may run at the same time
  std::vector<std::string> locks;
  std::vector<RequirementGroup> resource_groups;
  std::vector<TestId> run_after;          // tests that must finish first
  std::vector<TestId> prerequisites;      // tests that must pass first
  std::vector<TestId> cleaned_up_setups;  // setup tests of the fixtures that this test cleans up
};

// The result of one attempt to run a test.
struct AttemptReport {
  Outcome outcome = Outcome::kPassed;
  Duration duration;
  std::string message;     // one line: why it failed or was skipped
  std::string detail;      // the most relevant lines of the output
  std::string output;      // head and tail of what the test wrote
  std::string location;    // source location such as "file.cc:12", if known
  std::string group;       // pytest's xdist_group: tests of one group never run at the same time
  uint32_t exit_code = 0;  // exit code of a command, or 128 + the signal number
};

[[nodiscard]] inline AttemptReport failure_report(std::string message) {
  AttemptReport report;
  report.outcome = Outcome::kFailed;
  report.message = std::move(message);
  return report;
}

}  // namespace quorate::runner
