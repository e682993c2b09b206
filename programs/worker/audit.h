// SPDX-License-Identifier: Apache-2.0
// quorate test audit: verifies from the cluster's records that a run lost no test and counted none
// twice.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/store.h"
#include "programs/worker/calls.h"
#include "programs/worker/drive.h"
#include "programs/worker/options.h"

namespace quorate::cli {

[[nodiscard]] Result<TestExit> show_audit(const runner::Store& store, const TestOptions& options);
// quorate test output: prints the complete output of a test. The report keeps only its beginning
// and end.
[[nodiscard]] Result<TestExit> show_output(const runner::Store& store, const TestOptions& options);

// Returns one line per violation, or nothing if the run is consistent. `results` is the client's
// report, and is empty if that report is not on this machine.
[[nodiscard]] std::vector<std::string> check_audit(const tasks::verbs::ProofPage& audit,
                                                   const std::vector<runner::PastResult>& results);

}  // namespace quorate::cli
