// SPDX-License-Identifier: Apache-2.0
// Sources: turns the command line into the list of tests to run, for each supported tool.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/discovered_tests.h"
#include "programs/runner/plan/run.h"
#include "programs/runner/pytest_monitor.h"
#include "programs/runner/store.h"
#include "programs/worker/options.h"

namespace quorate::worker {

// Finds the tests of any tool except pytest. `folder` is for temporary files. For go, cargo, jest
// and vitest, the tests are split into roughly `shard_count` invocations of the tool ("suites").
[[nodiscard]] Result<runner::DiscoveredTests> find_tests(const TestOptions& options,
                                                         const std::string& folder,
                                                         uint32_t shard_count);

// Returns true if a rerun of selected tests (`options.only`) can be limited to the packages or
// files that contain them. A test's name has its package or file before the "::". Used for tools
// with an adapter, such as go or jest.
[[nodiscard]] bool can_limit_rerun_to_packages(const TestOptions& options);

// Returns the name under which the durations and results of these tests are kept between runs.
[[nodiscard]] std::string suite_name_of(const TestOptions& options);

// Returns the CMake build tree for ctest, and "" for other tools.
[[nodiscard]] std::string build_tree_of(const TestOptions& options);

// Removes the tests that `options` does not select, and sets expected durations from earlier runs.
void select_and_estimate(runner::DiscoveredTests& found, const TestOptions& options,
                         const runner::HistoryStore& store);

// Returns the command that starts a pytest worker. Writes the plugins into `folder`.
[[nodiscard]] Result<runner::LaunchSpec> pytest_command(const TestOptions& options,
                                                        const std::string& folder);
// Returns a plan with one command, which runs all tests in a single, ordinary pytest process.
[[nodiscard]] Result<runner::DiscoveredTests> plan_single_process_pytest(
    const TestOptions& options, const runner::SingleProcessFallback& fallback);

// Returns the files that belong to the shard selected with --shard. The files are sorted first,
// because a pytest plugin may shuffle them and all shards must agree on the partition.
[[nodiscard]] std::vector<std::string> files_of_shard(std::vector<std::string> files,
                                                      const TestOptions& options);
// Splits the files that pytest has collected into parts that may run in parallel.
[[nodiscard]] std::vector<runner::FileShard> plan_files(const std::vector<std::string>& files,
                                                        const TestOptions& options,
                                                        const runner::HistoryStore& store);

}  // namespace quorate::worker
