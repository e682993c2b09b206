// SPDX-License-Identifier: Apache-2.0
// ToolAdapter: everything that the runner knows about one test tool or report format.
//
// An adapter builds the commands that run a project's tests, such as `go test ./pkg`. Such a
// command runs many tests and is called a "suite". The adapter's ReportReader parses its output
// into one report per test. If the command fails, the suite fails, whatever the ReportReader has
// found. docs/internals/how-to-add-a-test-tool.md shows how to write an adapter.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/discovered_tests.h"

namespace quorate::runner {

// A placeholder for the path of a temporary report file, as in "--outputFile={report}". It is
// replaced only at the end of an argument, and only if LaunchSpec::report_glob is set to
// kReportFile.
inline constexpr std::string_view kReportFile = "{report}";

struct SuiteRequest {
  std::vector<std::string> tool_args;  // the user's arguments for the tool
  std::string folder;                  // the current directory, as an absolute path
  uint32_t parallelism = 0;            // zero: the tool decides how many tests run at the same time
  size_t failures_max = 0;             // zero: run everything
  uint32_t shard_count = 1;            // if above one, split the tests into about this many suites
  // If not empty, only these groups have to run. A group is the part of a test name before "::".
  std::vector<std::string> groups = {};
};

class ReportReader {
 public:
  struct Options {
    std::string suite;   // name of the suite
    std::string folder;  // working directory of the command
    std::vector<std::string> argv;
    Environment environment;
    // Receives each result. A test is named "GROUP::TEST", where the group is a package or a file,
    // for example. A name without "::" reports on a group as a whole.
    std::function<void(std::string name, AttemptReport report)> on_result;
  };

  explicit ReportReader(Options options) : options_(std::move(options)) {}
  virtual ~ReportReader() = default;

  // Parses a line of output. Returns true if the line is machine-readable and should not be shown.
  virtual bool parse_line(std::string_view /*line*/, Instant /*now*/) { return false; }
  // Parses a file named by LaunchSpec::report_glob, after the process has exited.
  [[nodiscard]] virtual Status parse_report(const std::string& /*text*/) { return {}; }
  // Called at the end of the input. Fails if results are missing.
  [[nodiscard]] virtual Status finish(Instant /*now*/) { return {}; }

 protected:
  const Options options_;
};

struct ToolAdapter {
  std::string_view name;
  // Returns the commands ("suites") that run the project's tests. This pointer is null for pytest.
  // It is also null for adapters that only parse a report format, such as TAP, because the user
  // supplies their commands through `quorate test commands`.
  Result<DiscoveredTests> (*plan)(const SuiteRequest& request) = nullptr;
  std::unique_ptr<ReportReader> (*make_reader)(ReportReader::Options options) = nullptr;
  bool reads_stderr = false;  // the reader also receives the lines of stderr
  // File names that mark a project's root directory, such as "go.mod". If several parent
  // directories within the repository have one, the topmost is the root.
  std::vector<std::string_view> root_markers = {};
  // Path fragments that indicate test files, such as "/tests/". Matching files are sent to workers
  // even if git ignores them. Before matching, a path is given a leading and a trailing "/".
  std::vector<std::string_view> test_path_fragments = {};
  // True if failed tests can mask another failure of the tool, such as a missed coverage threshold.
  // Rerunning only the failed tests is then not enough: once they pass, all tests are run again.
  bool masks_tool_failures = false;
};

extern const ToolAdapter kCargoAdapter;
extern const ToolAdapter kGoAdapter;
extern const ToolAdapter kJestAdapter;
extern const ToolAdapter kJunitAdapter;
// This adapter is for tests that all run in one pytest process. Parallel runs use PytestMonitor.
extern const ToolAdapter kPytestAdapter;
extern const ToolAdapter kTapAdapter;
extern const ToolAdapter kVitestAdapter;

[[nodiscard]] std::span<const ToolAdapter* const> adapters();
// Returns null if there is no such adapter.
[[nodiscard]] const ToolAdapter* find_adapter(std::string_view name);

// ---- for adapters -------------------------------------------------------------------------------

template <typename Derived>
std::unique_ptr<ReportReader> make_reader_for(ReportReader::Options options) {
  return std::make_unique<Derived>(std::move(options));
}

// Wraps the command line `words` in a TestSpec, so that it can be scheduled. No other test may run
// at the same time (TestSpec::is_serial), because the tool itself uses all CPUs.
[[nodiscard]] TestSpec make_suite(const ToolAdapter& adapter, std::string name,
                                  const SuiteRequest& request, std::vector<std::string> words);
// Returns a plan that runs all tests with the single command `suite`. If the request asked to split
// the tests over several commands (`shard_count`), the plan has a warning that the tests were not
// split because of `reason`.
[[nodiscard]] DiscoveredTests unsharded_plan(TestSpec suite, const SuiteRequest& request,
                                             const std::string& reason);

// Runs a command and returns its stdout, or nullopt if it fails.
[[nodiscard]] std::optional<std::string> capture_stdout(const LaunchSpec& command);
[[nodiscard]] std::vector<std::string> concat(std::vector<std::string> words,
                                              const std::vector<std::string>& extra_args);
[[nodiscard]] bool is_one_of(std::string_view word, std::span<const std::string_view> words);
// Returns `path` relative to `folder`.
[[nodiscard]] std::string relative_to(const std::string& folder, const std::string& path);

}  // namespace quorate::runner
