// SPDX-License-Identifier: Apache-2.0
// FleetDriver: runs tests on the workers of a cluster (the "fleet") and shows their progress on the
// terminal.
//
// The cluster does the scheduling: it assigns tests to workers, retries them elsewhere and counts
// each result once. This process submits the tests, displays progress and writes the reports. If it
// dies, the cluster cancels the run after a few minutes.
#pragma once

#include <optional>
#include <string>

#include "programs/runner/discovered_tests.h"
#include "programs/runner/plan/tracker.h"
#include "programs/runner/store.h"
#include "programs/worker/local_driver.h"
#include "programs/worker/options.h"
#include "programs/worker/project.h"
#include "programs/worker/task_client.h"
#include "programs/worker/test_environment.h"

namespace quorate::worker {

struct FleetOptions {
  client::Options client;
  const TestOptions& test_options;
  const runner::HistoryStore& store;
  std::string folder;  // for temporary files of the run
  // Exactly one of the next two fields is set: `discovered` is the list of tests to run, and
  // `pytest_command` is the command with which pytest discovers the tests itself.
  const runner::DiscoveredTests* discovered = nullptr;
  std::optional<runner::LaunchSpec> pytest_command = {};
  Project project = {};
  // The directory of pytest's configuration, if all tests run in a single pytest process.
  std::string pytest_root = {};
  TestEnvironment environment = {};
};

struct FleetRunResult {
  DriverResult driver_result;
  std::string name;  // name of the run in the cluster; empty if it did not start
  std::string key;   // secret key for fetching test output from workers
};

[[nodiscard]] FleetRunResult run_fleet_tests(runner::RemoteRunTracker& tracker, Terminal& terminal,
                                             const FleetOptions& options);

}  // namespace quorate::worker
