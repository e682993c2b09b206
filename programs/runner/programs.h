// SPDX-License-Identifier: Apache-2.0
// Discovers tests without a build system: in GoogleTest programs, and in files of commands.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/discovered_tests.h"

namespace quorate::runner {

struct TestProgramOptions {
  std::vector<std::string> programs;
  std::vector<std::string> arguments;  // passed to each program, such as --gtest_filter
  std::string folder;                  // for the temporary test listings
  Duration time_limit;                 // per test; zero: none
  bool isolates_tests = false;
};

[[nodiscard]] Result<DiscoveredTests> discover_gtest_tests(const TestProgramOptions& options);

// A test in the report that `--gtest_list_tests --gtest_output=json:FILE` writes.
struct ListedCase {
  std::string name;
  std::string location;
};
[[nodiscard]] Result<std::vector<ListedCase>> read_gtest_list(std::string_view text);

// Parses a file for `quorate test commands`. Each line is one test: a shell command or a JSON
// object. The object's fields are name, command, cwd, env, timeout, needs, and either junit or tap.
// A test passes with exit code 0, and counts as skipped with exit code 77.
[[nodiscard]] Result<DiscoveredTests> parse_test_list(std::string_view text, Duration time_limit);

}  // namespace quorate::runner
