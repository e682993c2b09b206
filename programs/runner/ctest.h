// SPDX-License-Identifier: Apache-2.0
// The tests of a CMake build tree, as `ctest --show-only=json-v1` describes them.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/found.h"

namespace quorate::runner {

struct CtestOptions {
  std::string folder;                  // the build tree
  std::vector<std::string> arguments;  // that select tests: -R, -E, -L, -C and others
  std::string resource_file;           // what CTest calls a resource specification; may be empty
  Duration time_limit;                 // of tests without one; zero: what the project says
  bool alone = false;                  // every test in a process of its own
};

// Runs ctest and reads what it says of the tests, their costs, time limits and resources.
[[nodiscard]] Result<Found> find_ctest(const CtestOptions& options);

// Only the JSON.
[[nodiscard]] Result<Found> read_ctest(std::string_view text, Duration time_limit);
[[nodiscard]] Status read_resources(std::string_view text, Resources& resources);

}  // namespace quorate::runner
