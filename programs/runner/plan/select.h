// SPDX-License-Identifier: Apache-2.0
// Select: a part of the tests of a project, with everything that this part needs.
#pragma once

#include <cstdint>
#include <vector>

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// The wanted tests, what sets up their fixtures, and what cleans them up. The tests refer to the
// new numbers; a test that only came after one that is gone does not wait for it.
[[nodiscard]] std::vector<Test> select(std::vector<Test> tests, std::vector<bool> wanted);

// Returns, for each test, the first test of its group. Tests are in one group if `needs` or the
// list `joins` connects them, directly or through others.
[[nodiscard]] std::vector<TestId> firsts_of_groups(const std::vector<Test>& tests,
                                                   std::vector<TestId> Test::*joins);

// Part `index` of `count`, counted from 0. It depends on the list alone, so that machines that do
// not know each other agree. Tests that depend on each other stay together.
[[nodiscard]] std::vector<bool> shard_of(const std::vector<Test>& tests, uint32_t index,
                                         uint32_t count);

}  // namespace quorate::runner
