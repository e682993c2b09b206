// SPDX-License-Identifier: Apache-2.0
// FleetPlan: the tests of a project as tasks of a cluster.
//
// A test is a task, so the cluster knows and proves what became of each. Tests that must run on one
// machine are one task together: those of CTest that share fixtures, and those of a file of pytest.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "programs/runner/found.h"
#include "programs/worker/calls.h"
#include "programs/worker/options.h"

namespace quorate::cli {

struct FleetTask {
  tasks::NewTask task;
  std::vector<std::string> tests;  // empty: only the worker finds out which tests it has
  bool has_many_results = false;
};

struct FleetPlan {
  std::vector<FleetTask> tasks;  // a task comes after those that it waits for
  // Tests that cannot run anywhere, such as disabled ones.
  std::vector<std::pair<std::string, runner::Report>> refused;
};

// `cpu_max`: of the largest worker. No test may need more.
[[nodiscard]] FleetPlan plan_tasks(const runner::Found& found, const TestOptions& options,
                                   uint32_t cpu_max);

// Tests of one file of pytest. Those with the same group never run at the same time.
[[nodiscard]] std::vector<FleetTask> plan_pytest(const std::string& file,
                                                 const std::vector<std::string>& tests,
                                                 const std::vector<std::string>& groups,
                                                 const TestOptions& options);
// A whole file, whose tests the worker finds. `is_listed`: the client could import it.
[[nodiscard]] FleetTask plan_pytest_file(const std::string& file, const TestOptions& options,
                                         bool is_listed);
// Returns the tasks of pytest that run any of these tests.
[[nodiscard]] std::vector<FleetTask> tasks_with(const std::vector<FleetTask>& tasks,
                                                const std::vector<std::string>& tests);

}  // namespace quorate::cli
