// SPDX-License-Identifier: Apache-2.0
// quorate test audit: proves from the records of the cluster that a run lost no test and counted
// none twice.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/store.h"
#include "programs/worker/calls.h"
#include "programs/worker/drive.h"
#include "programs/worker/options.h"

namespace quorate::cli {

[[nodiscard]] Result<TestExit> show_audit(const runner::Store& store, const TestOptions& options);
// quorate test output: all that a test has written. The report has only the beginning and the end.
[[nodiscard]] Result<TestExit> show_output(const runner::Store& store, const TestOptions& options);

// Returns what is wrong, one line each; empty if the run is in order. `results`: the report of the
// client; empty if it is not here.
[[nodiscard]] std::vector<std::string> check_audit(const tasks::verbs::ProofPage& audit,
                                                   const std::vector<runner::PastResult>& results);

}  // namespace quorate::cli
