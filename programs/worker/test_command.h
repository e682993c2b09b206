// SPDX-License-Identifier: Apache-2.0
// quorate test: runs the tests of a project on this machine.
#pragma once

#include <string>
#include <vector>

namespace quorate::cli {

// Takes the words behind "test" and returns the exit code.
[[nodiscard]] int test_main(const std::vector<std::string>& words);

}  // namespace quorate::cli
