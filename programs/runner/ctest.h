// SPDX-License-Identifier: Apache-2.0
// The tests of a CMake build tree, as `ctest --show-only=json-v1` describes them.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/discovered_tests.h"

namespace quorate::runner {

struct CtestOptions {
  std::string folder;                  // the build tree
  std::vector<std::string> arguments;  // flags that select tests: -R, -E, -L, -C and others
  std::string resource_file;           // CTest resource specification file; may be empty
  // The timeout for tests without their own. If zero, the project's default timeout applies.
  Duration time_limit;
  bool isolates_tests = false;  // run every test in its own process
};

// Runs ctest to list the tests with their costs, time limits and resources.
[[nodiscard]] Result<DiscoveredTests> discover_ctest_tests(const CtestOptions& options);

// These two functions parse ctest's JSON listing and a CTest resource specification file. They
// start no process.
[[nodiscard]] Result<DiscoveredTests> parse_ctest_listing(std::string_view text,
                                                          Duration time_limit);
[[nodiscard]] Status read_resources(std::string_view text, ResourcePool& resources);

}  // namespace quorate::runner
