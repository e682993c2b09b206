// SPDX-License-Identifier: Apache-2.0
// FleetDrive: runs tests on the workers of a cluster while a person watches.
//
// The cluster has the plan: it assigns tests to workers, repeats them elsewhere and counts each
// result once. This process submits the tests, shows what happens and writes the reports. If it
// disappears, the cluster cancels the run after some minutes.
#pragma once

#include <optional>
#include <string>

#include "engine/runner/found.h"
#include "engine/runner/plan/tracker.h"
#include "engine/runner/store.h"
#include "engine/worker/calls.h"
#include "engine/worker/drive.h"
#include "engine/worker/options.h"

namespace quorate::cli {

struct FleetOptions {
  client::Options client;
  const TestOptions& test;
  const runner::Store& store;
  std::string folder;  // for files that exist during the run
  // One of both: tests that are known, or how pytest starts, which finds them.
  const runner::Found* found = nullptr;
  std::optional<runner::Command> pytest = {};
};

struct FleetRun {
  Driven driven;
  std::string name;  // of the run in the cluster; empty if it did not begin
  std::string key;   // for the whole output of its tests
};

[[nodiscard]] FleetRun drive_fleet(runner::Tracker& tracker, Terminal& terminal,
                                   const FleetOptions& options);

// The addresses of the cluster, as flags and environment say; empty for this machine.
[[nodiscard]] std::string nodes_of(const TestOptions& options);
// The cluster on which the tests should run. Nothing: this machine.
[[nodiscard]] Result<std::optional<client::Options>> cluster_of(const TestOptions& options);
// The cluster of an earlier run, unless --node names another one. It fails if neither is known.
[[nodiscard]] Result<client::Options> cluster_of_run(TestOptions options,
                                                     const runner::PastRun& run);
// The name by which the cluster remembers the times of these tests: the same for the whole team.
[[nodiscard]] std::string cluster_suite(const std::string& suite);

}  // namespace quorate::cli
