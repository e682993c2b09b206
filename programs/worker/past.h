// SPDX-License-Identifier: Apache-2.0
// quorate test results, flaky: what earlier runs in this folder have shown.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/store.h"
#include "programs/worker/drive.h"
#include "programs/worker/options.h"

namespace quorate::cli {

[[nodiscard]] Result<TestExit> show_results(const runner::Store& store,
                                            const std::vector<std::string>& words);
// With a cluster, it also shows tests that were flaky in the runs of others.
[[nodiscard]] Result<TestExit> show_flaky(const runner::Store& store, const TestOptions& options);

}  // namespace quorate::cli
