// SPDX-License-Identifier: Apache-2.0
// Tests that no build system lists: GoogleTest programs, and files with one command per line.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/found.h"

namespace quorate::runner {

struct ProgramOptions {
  std::vector<std::string> programs;
  std::vector<std::string> arguments;  // for each of them, --gtest_filter among others
  std::string folder;                  // for the lists that they write
  Duration time_limit;                 // of each test; zero: none
  bool alone = false;
};

[[nodiscard]] Result<Found> find_gtest(const ProgramOptions& options);

// The output of a program for --gtest_list_tests --gtest_output=json:FILE. Disabled tests are
// marked.
struct ListedCase {
  std::string name;
  std::string place;
};
[[nodiscard]] Result<std::vector<ListedCase>> read_gtest_list(std::string_view text);

// Each line is a shell command, or a JSON object with name, command, cwd, env, timeout, needs,
// and junit or tap. Exit code 0 means passed, 77 skipped.
[[nodiscard]] Result<Found> read_list(std::string_view text, Duration time_limit);

}  // namespace quorate::runner
