// SPDX-License-Identifier: Apache-2.0
// Test describes what should run, and Report the result of one attempt. See process.h for Process,
// which is what actually runs.
//
// These types are shared by the planner, the Machine and the reports. They do not depend on how a
// process is started or where a result is shown.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/resources.h"

namespace quorate::runner {

enum class Outcome : uint8_t {
  kPassed,
  kSkipped,
  kExpectedFailure,  // pytest's xfail
  kUnexpectedPass,   // pytest's xpass, if it is not strict
  kFailed,
  kCrashed,  // the process ended before the test did
  kTimedOut,
  kLost,  // the workers that ran it were lost
};
inline constexpr size_t kOutcomes = 8;

[[nodiscard]] constexpr bool is_failure(Outcome outcome) { return outcome >= Outcome::kFailed; }
// Returns "passed", "timed out" and so on, for summaries and JSON.
[[nodiscard]] std::string_view name_of(Outcome outcome);

// The CTest properties that determine the verdict when a process exits.
struct Rules {
  bool will_fail = false;
  int skip_code = -1;             // negative: none
  std::vector<std::string> pass;  // regular expressions over the output, in CMake's dialect
  std::vector<std::string> fail;
  std::vector<std::string> skip;
  std::vector<std::string> limit_starts;  // a match of one of these starts limit_after_start
  Duration limit_after_start;

  bool operator==(const Rules&) const = default;
};

// How a process is started and judged.
struct Command {
  std::vector<std::string> words;          // empty: the program does not exist
  std::string folder;                      // working directory; empty: the current one
  std::vector<std::string> environment;    // "NAME=value", added to the inherited one
  std::vector<std::string> modifications;  // CTest's "NAME=operation:value", applied afterwards
  std::vector<std::string> required_files;
  std::string input;    // contents of its standard input
  Duration time_limit;  // zero: none
  Rules rules;
  // A command with an adapter is a suite: it runs many tests, whose results the adapter reads.
  std::string adapter;
  std::string reports;  // glob for the report files of a suite

  bool operator==(const Command&) const = default;
};

// The index of a test in its plan.
using TestId = uint32_t;

// Everything that is known about a test before it runs. A suite or a pytest file counts as one test
// here, because its tests are not known until it runs.
struct Test {
  std::string name;
  Command command;        // runs it alone; if empty, its family's program is used
  std::string family;     // tests of the same family may share a process; empty: it runs alone
  std::string case_name;  // its name within the program of its family
  std::string refusal;    // why it cannot run; it then fails, or is skipped if is_disabled
  bool is_disabled = false;

  // These decide when it may start.
  Duration expected;  // zero: unknown
  uint32_t slots = 1;
  bool is_serial = false;  // no other test may run at the same time
  std::vector<std::string> locks;
  std::vector<ResourceGroup> groups;
  std::vector<TestId> after;      // tests that must finish first
  std::vector<TestId> needs;      // tests that must pass first
  std::vector<TestId> cleans_up;  // setup tests of the fixtures that this test cleans up
};

// The result of one attempt to run a test.
struct Report {
  Outcome outcome = Outcome::kPassed;
  Duration duration;
  std::string message;  // one line: why it failed or was skipped
  std::string detail;   // the most relevant lines of the output
  std::string output;   // head and tail of what the test wrote
  std::string place;    // source location such as "file.cc:12", if known
  std::string group;    // pytest's xdist_group: tests of one group never run at the same time
  uint32_t code = 0;    // exit code of a command, or 128 + the signal number
};

[[nodiscard]] inline Report failure(std::string message) {
  Report report;
  report.outcome = Outcome::kFailed;
  report.message = std::move(message);
  return report;
}

}  // namespace quorate::runner
