// SPDX-License-Identifier: Apache-2.0
// The JSON report that a GoogleTest program writes at its end. It tells the outcome of a test even
// if the test has replaced the standard output.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// Returns the tests that ran, by "Suite.name". Empty if the text is not a report.
[[nodiscard]] std::map<std::string, Report> read_gtest_report(std::string_view text);

}  // namespace quorate::runner
