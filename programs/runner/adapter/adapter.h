// SPDX-License-Identifier: Apache-2.0
// Adapter: all that the runner knows about one test tool or report format.
//
// An adapter plans suites: commands of the project's own tool, each of which runs many tests. Its
// Reader turns what such a command writes into one report per test. An adapter never decides
// whether a suite has passed: a command that fails is a failure, whatever the reader has found.
// docs/internals/how-to-add-a-test-tool.md shows how to write one.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/found.h"

namespace quorate::runner {

// A command whose `reports` is this text gets a temporary file. Its path replaces this text at the
// end of a word.
inline constexpr std::string_view kReportFile = "{report}";

struct SuiteRequest {
  std::vector<std::string> words;  // the user's arguments for the tool
  std::string folder;              // the current one, as an absolute path
  uint32_t slots = 0;              // zero: the tool decides how many tests run at the same time
  size_t failures_max = 0;         // zero: run everything
  uint32_t parts = 1;              // above one: divide the tests into about so many suites
  // If not empty, it suffices to run these groups. A group is the part of a name before "::".
  std::vector<std::string> groups = {};
};

class Reader {
 public:
  struct Options {
    std::string suite;   // its name
    std::string folder;  // in which the command runs
    std::vector<std::string> words;
    Environment environment;
    // A test is named "GROUP::TEST". A name without "::" stands for a group as a whole.
    std::function<void(std::string name, Report report)> on_result;
  };

  explicit Reader(Options options) : options_(std::move(options)) {}
  virtual ~Reader() = default;

  // Reads a line of the output. Returns true if the line is of no use to a person.
  virtual bool take_line(std::string_view /*line*/, Instant /*now*/) { return false; }
  // Reads a file that Command::reports names, after the process has ended.
  [[nodiscard]] virtual Status take_report(const std::string& /*text*/) { return {}; }
  // Nothing more will come. Fails if results are missing.
  [[nodiscard]] virtual Status finish(Instant /*now*/) { return {}; }

 protected:
  const Options options_;
};

struct Adapter {
  std::string_view name;
  // Null for a format that `quorate test list` reads.
  Result<Found> (*plan)(const SuiteRequest& request) = nullptr;
  std::unique_ptr<Reader> (*make_reader)(Reader::Options options) = nullptr;
  bool reads_errors = false;  // the reader also gets the lines of the standard error
  // The highest folder of a repository that has such a file is the root of the project.
  std::vector<std::string_view> roots = {};
  // The tool may find tests in a file whose path contains one of these texts, so workers get it
  // even if git ignores it. For this comparison, a path begins and ends with "/".
  std::vector<std::string_view> test_paths = {};
  // A failed test may hide another failure of the command, which its group alone would not repeat.
  bool hides_failures = false;
};

extern const Adapter kCargoAdapter;
extern const Adapter kGoAdapter;
extern const Adapter kJestAdapter;
extern const Adapter kJunitAdapter;
extern const Adapter kTapAdapter;
extern const Adapter kVitestAdapter;

[[nodiscard]] std::span<const Adapter* const> adapters();
// Returns null if there is no such adapter.
[[nodiscard]] const Adapter* find_adapter(std::string_view name);

// ---- for adapters -------------------------------------------------------------------------------

template <typename Derived>
std::unique_ptr<Reader> reader_of(Reader::Options options) {
  return std::make_unique<Derived>(std::move(options));
}

// Makes a suite that has its machine to itself, because the tool uses all processors.
[[nodiscard]] Test make_suite(const Adapter& adapter, std::string name, const SuiteRequest& request,
                              std::vector<std::string> words);
// Makes the plan of a single suite. If parts were requested, a warning gives the reason.
[[nodiscard]] Found undivided(Test suite, const SuiteRequest& request, const std::string& why);

// Returns the standard output of a command, or nothing if it fails.
[[nodiscard]] std::optional<std::string> output_of(const Command& command);
[[nodiscard]] std::vector<std::string> joined(std::vector<std::string> words,
                                              const std::vector<std::string>& more);
[[nodiscard]] bool is_among(std::string_view word, std::span<const std::string_view> words);
[[nodiscard]] std::string_view trimmed(std::string_view text);
// Returns the path as seen from the folder.
[[nodiscard]] std::string relative_to(const std::string& folder, const std::string& path);

}  // namespace quorate::runner
