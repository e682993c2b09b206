// SPDX-License-Identifier: Apache-2.0
// RunVerdict: decides whether a test run has passed. A run, whether local or on a cluster, exits
// with status 0 only if compute_run_verdict() finds that it has passed.
//
// If a check on the whole run fails, such as a coverage threshold, it is recorded in the TestLedger
// as if it were a failed test. It therefore fails the run and appears in all reports.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "programs/runner/plan/ledger.h"
#include "programs/runner/plan/process.h"

namespace quorate::runner {

enum class RunVerdict : uint8_t {
  kPassed,      // there are tests, and each has passed or was skipped
  kFailed,      // a test or a check has failed
  kIncomplete,  // nothing has failed, but a test has no result
  kEmpty,       // there is no test
};

[[nodiscard]] RunVerdict compute_run_verdict(const RunProgressView& run);

// A pytest failure that belongs to no particular test is reported under this name.
inline constexpr std::string_view kPytestSession = "pytest session";
// If the runner loses a pytest process, it cannot know whether the teardown of its session fixtures
// would have passed. It therefore runs the tests of that process again, at most this many times.
inline constexpr int kLostSessionRerunsMax = 10;
[[nodiscard]] std::string rerun_message(size_t test_count);
// Returns the failure to record when kLostSessionRerunsMax is exhausted.
[[nodiscard]] AttemptReport lost_session_report(size_t test_count);
// Returns a failure if a pytest process exited abnormally while it was not running a test file.
[[nodiscard]] std::optional<AttemptReport> session_failure_report(const ProcessEvent& exit_event);

}  // namespace quorate::runner
