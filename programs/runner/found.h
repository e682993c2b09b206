// SPDX-License-Identifier: Apache-2.0
// Found: the tests of a project before they run, whichever tool they belong to.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/run.h"

namespace quorate::runner {

struct Found {
  std::vector<Test> tests;
  std::map<std::string, Command> programs;  // by family
  Resources resources;
  std::vector<std::string> warnings;
  std::vector<std::string> files;  // in which the tool has found tests, if it says so
};

struct Captured {
  std::string output;
  Ending ending;
};
// Runs a program to its end and returns its output. What it writes to the standard error is shown.
[[nodiscard]] Result<Captured> capture(const Command& command);

[[nodiscard]] Result<std::string> read_text(const std::string& path);
// Empty if the file cannot be read.
[[nodiscard]] std::string text_or_nothing(const std::string& path);

}  // namespace quorate::runner
