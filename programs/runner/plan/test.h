// SPDX-License-Identifier: Apache-2.0
// Test: what should run, and the report of one attempt to run it. Process (process.h) is what runs.
//
// The planner, the part that runs tests and the reports share these types. Nothing here knows how a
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
  kLost,  // the workers of a cluster that should have run it were lost
};
inline constexpr size_t kOutcomes = 8;

[[nodiscard]] constexpr bool is_failure(Outcome outcome) { return outcome >= Outcome::kFailed; }
// "passed", "timed out"; for summaries and JSON.
[[nodiscard]] std::string_view name_of(Outcome outcome);

// How CTest turns the end of a process into a verdict.
struct Rules {
  bool will_fail = false;
  int skip_code = -1;             // negative: none
  std::vector<std::string> pass;  // regular expressions over the output, in CMake's dialect
  std::vector<std::string> fail;
  std::vector<std::string> skip;
  std::vector<std::string> limit_starts;  // the time limit below starts when one of them matches
  Duration limit_after_start;

  bool operator==(const Rules&) const = default;
};

// How a process is started and judged.
struct Command {
  std::vector<std::string> words;          // empty: the program does not exist
  std::string folder;                      // where it runs; empty: here
  std::vector<std::string> environment;    // "NAME=value", added to the inherited one
  std::vector<std::string> modifications;  // CTest's "NAME=operation:value", applied afterwards
  std::vector<std::string> required_files;
  std::string input;    // what its standard input has
  Duration time_limit;  // zero: none
  Rules rules;
  // A command with an adapter is a suite: it runs many tests, whose results the adapter reads.
  std::string adapter;
  std::string reports;  // a glob for the files in which a suite leaves its results

  bool operator==(const Command&) const = default;
};

// The position of a test in its plan, from 0.
using TestId = uint32_t;

// Everything that is known about a test before it runs. A suite or a file of pytest counts as one
// test here, because only its process can name the tests that it contains.
struct Test {
  std::string name;
  Command command;        // how it runs alone; without words: through the program of its family
  std::string family;     // tests of the same family may share a process; empty: it runs alone
  std::string case_name;  // its name within the program of its family
  std::string refusal;    // why it cannot run: it has failed, or is skipped if is_disabled
  bool is_disabled = false;

  // These decide when it may start.
  Duration expected;  // zero: unknown
  uint32_t slots = 1;
  bool is_serial = false;  // nothing else runs meanwhile
  std::vector<std::string> locks;
  std::vector<ResourceGroup> groups;
  std::vector<TestId> after;      // it starts when these have ended
  std::vector<TestId> needs;      // the same, and they must have succeeded
  std::vector<TestId> cleans_up;  // setup tests of the fixtures that this test cleans up
};

// A report is the result of one attempt to run a test.
struct Report {
  Outcome outcome = Outcome::kPassed;
  Duration duration;
  std::string message;  // one line: why it failed or was skipped
  std::string detail;   // the lines that a person wants to see first
  std::string output;   // head and tail of what the test wrote
  std::string place;    // "file.cc:12", if it is known
  std::string group;    // pytest's xdist_group: tests of one group never run at the same time
  uint32_t code = 0;    // of a command: its exit code, or 128 and the number of a signal
};

[[nodiscard]] inline Report failure(std::string message) {
  Report report;
  report.outcome = Outcome::kFailed;
  report.message = std::move(message);
  return report;
}

}  // namespace quorate::runner
