// SPDX-License-Identifier: Apache-2.0
// FleetDrive: runs tests on the workers of a cluster while a person watches.
//
// The cluster has the plan: it assigns tests to workers, repeats them elsewhere and counts each
// result once. This process submits the tests, shows what happens and writes the reports. If it
// disappears, the cluster cancels the run after some minutes.
#pragma once

#include <optional>
#include <string>

#include "programs/runner/found.h"
#include "programs/runner/plan/tracker.h"
#include "programs/runner/store.h"
#include "programs/worker/calls.h"
#include "programs/worker/drive.h"
#include "programs/worker/options.h"
#include "programs/worker/project.h"

namespace quorate::cli {

struct FleetOptions {
  client::Options client;
  const TestOptions& test;
  const runner::Store& store;
  std::string folder;  // for files that exist during the run
  // One of both: tests that are known, or how pytest starts, which finds them.
  const runner::Found* found = nullptr;
  std::optional<runner::Command> pytest = {};
  Project project = {};
};

struct FleetRun {
  Driven driven;
  std::string name;  // of the run in the cluster; empty if it did not begin
  std::string key;   // for the whole output of its tests
};

[[nodiscard]] FleetRun drive_fleet(runner::Tracker& tracker, Terminal& terminal,
                                   const FleetOptions& options);

}  // namespace quorate::cli
