// SPDX-License-Identifier: Apache-2.0
// Sources: from the words of a command line to the plan of a run, one function per tool.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/found.h"
#include "programs/runner/plan/run.h"
#include "programs/runner/pytest_monitor.h"
#include "programs/runner/store.h"
#include "programs/worker/options.h"

namespace quorate::cli {

// All tools but pytest. `folder` is for files that exist during the run. A tool with an adapter
// makes about `parts` suites.
[[nodiscard]] Result<runner::Found> find_tests(const TestOptions& options,
                                               const std::string& folder, uint32_t parts);

// Returns whether only some groups of an adapter's tests are to run.
[[nodiscard]] bool has_chosen_groups(const TestOptions& options);

// The name under which the store keeps the times of these tests.
[[nodiscard]] std::string suite_of(const TestOptions& options);

// The folder in which the tests of ctest were built; empty for other tools.
[[nodiscard]] std::string build_tree_of(const TestOptions& options);

// Puts the recorded times into the plan, and leaves out what was not asked for.
void prepare(runner::Found& found, const TestOptions& options, const runner::Store& store);

// How a pytest worker starts. Writes the plugins into `folder`.
[[nodiscard]] Result<runner::Command> pytest_command(const TestOptions& options,
                                                     const std::string& folder);
// The files of this shard. A plugin may shuffle the files, and all shards must still agree.
[[nodiscard]] std::vector<std::string> files_of_shard(std::vector<std::string> files,
                                                      const TestOptions& options);
// The files that pytest has found, as parts that may run at the same time.
[[nodiscard]] std::vector<runner::FilePart> plan_files(const std::vector<std::string>& files,
                                                       const TestOptions& options,
                                                       const runner::Store& store);

}  // namespace quorate::cli
