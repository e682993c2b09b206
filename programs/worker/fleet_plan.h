// SPDX-License-Identifier: Apache-2.0
// FleetPlan: turns the tests of a project into tasks for a cluster.
//
// Normally each test is one task, so that the cluster records the outcome of each. Tests that must
// run on the same machine share a task: CTest tests with common fixtures, and the tests of a pytest
// file.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "programs/runner/discovered_tests.h"
#include "programs/worker/options.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

struct FleetTask {
  NewTask task;
  // The names of the task's tests. Empty if they become known only when the worker runs the task.
  std::vector<std::string> tests;
  bool has_many_results = false;
};

struct FleetPlan {
  std::vector<FleetTask> tasks;  // in dependency order
  // Tests that cannot run anywhere, such as disabled ones.
  std::vector<std::pair<std::string, runner::AttemptReport>> unrunnable;
};

// Returns the tasks for the tests in `discovered`. `cpu_max` is the CPU count of the largest
// worker. No task requests more CPUs than that, because no worker could run it.
[[nodiscard]] FleetPlan plan_tasks(const runner::DiscoveredTests& discovered,
                                   const TestOptions& options, uint32_t cpu_max);

// Returns one task per test of a pytest file. groups[i] is the xdist_group marker of tests[i], or
// empty. Each task takes a lock named after its group, so that tests of the same group never run
// concurrently.
[[nodiscard]] std::vector<FleetTask> plan_pytest(const std::string& file,
                                                 const std::vector<std::string>& tests,
                                                 const std::vector<std::string>& groups,
                                                 const TestOptions& options);
// Returns one task for a whole pytest file; the worker collects the file's tests. `was_collected`
// means that the client imported the file successfully. In that case, an import failure on a worker
// is blamed on the worker, and does not count as a test failure.
[[nodiscard]] FleetTask plan_pytest_file(const std::string& file, const TestOptions& options,
                                         bool was_collected);
// Returns the pytest tasks that run any of `tests`.
[[nodiscard]] std::vector<FleetTask> tasks_containing(const std::vector<FleetTask>& tasks,
                                                      const std::vector<std::string>& tests);

}  // namespace quorate::worker
