// SPDX-License-Identifier: Apache-2.0
// Implements `quorate test audit`, which uses the cluster's records of a finished test run to
// verify that no test was lost and no result was counted twice.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/store.h"
#include "programs/worker/local_driver.h"
#include "programs/worker/options.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

[[nodiscard]] Result<TestExitCode> show_audit(const runner::HistoryStore& store,
                                              const TestOptions& options);
// Implements `quorate test output`, which fetches the complete output of a test from the worker
// that ran it. The saved report has only the beginning and the end of that output.
[[nodiscard]] Result<TestExitCode> show_output(const runner::HistoryStore& store,
                                               const TestOptions& options);

// Checks the cluster's audit records of a test run, and compares them with `results`, the report
// that the client saved. `results` is empty if that report is not on this machine. Returns one line
// per violation, or an empty list if everything is consistent.
[[nodiscard]] std::vector<std::string> check_audit(const verbs::AuditPage& audit,
                                                   const std::vector<runner::PastResult>& results);

}  // namespace quorate::worker
