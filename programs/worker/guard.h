// SPDX-License-Identifier: Apache-2.0
// Guard: a small process that ends whatever a worker has started, if the worker is killed.
//
// The kernel ends the direct children of a killed worker, but not their children. The guard waits
// for the end of the worker. Then it looks for processes whose environment has the worker's mark,
// and kills them.
#pragma once

#include <string>

#include "base/status.h"
#include "programs/runner/child.h"

namespace quorate::worker {

class Guard {
 public:
  // Call this while the process has one thread. `mark`: "NAME=value", unique to this worker.
  [[nodiscard]] static Result<Guard> start(const std::string& mark);

 private:
  explicit Guard(runner::Descriptor lifeline) : lifeline_(std::move(lifeline)) {}

  runner::Descriptor lifeline_;  // the guard notices when it is closed
};

}  // namespace quorate::worker
