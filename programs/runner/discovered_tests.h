// SPDX-License-Identifier: Apache-2.0
// DiscoveredTests: the tests that were discovered in a project, independent of the test tool.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/run.h"

namespace quorate::runner {

struct DiscoveredTests {
  std::vector<TestSpec> tests;
  // The command of each GoogleTest program, keyed by TestSpec::family.
  std::map<std::string, LaunchSpec> programs;
  ResourcePool resources;
  std::vector<std::string> warnings;
  std::vector<std::string> files;  // the test files, if the tool lists them
};

struct CapturedOutput {
  std::string output;
  ProcessExit process_exit;
};
// Runs a program to completion and returns its stdout. Its stderr is passed through.
[[nodiscard]] Result<CapturedOutput> run_and_capture(const LaunchSpec& command);

[[nodiscard]] Result<std::string> read_text_file(const std::string& path);
// Returns the contents of the file, or "" if it cannot be read.
[[nodiscard]] std::string read_file_or_empty(const std::string& path);

}  // namespace quorate::runner
