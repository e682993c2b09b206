// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/run_verdict.h"

#include <algorithm>

#include "base/format.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {

RunVerdict compute_run_verdict(const RunProgressView& run) {
  const TestLedger& ledger = run.ledger();
  // kLost means that the test's workers died, which says nothing about the tested code. Such a test
  // makes the run incomplete rather than failed.
  if (ledger.failures() > ledger.count(Outcome::kLost)) {
    return RunVerdict::kFailed;
  }
  const bool all_done = std::ranges::all_of(
      ledger.records(), [](const TestResultRecord& record) { return record.is_done; });
  if (ledger.failures() > 0 || !all_done || !run.is_complete()) {
    return RunVerdict::kIncomplete;
  }
  if (ledger.records().empty()) {
    return RunVerdict::kEmpty;
  }
  return RunVerdict::kPassed;
}

std::string rerun_message(size_t test_count) {
  return str_format("Repeating {}: pytest was lost before its session ended.\n",
                    humanize(test_count, "test"));
}

AttemptReport lost_session_report(size_t test_count) {
  AttemptReport report;
  report.outcome = Outcome::kLost;
  report.message = str_format(
      "cannot confirm the results of {}: pytest never reported the end of its session, so fixture "
      "teardown may have failed",
      humanize(test_count, "test"));
  return report;
}

std::optional<AttemptReport> session_failure_report(const ProcessEvent& exit_event) {
  if (exit_event.process_exit.exit_code == 0 && exit_event.process_exit.signal == 0) {
    return std::nullopt;
  }
  AttemptReport report;
  report.outcome = exit_event.process_exit.signal == 0 ? Outcome::kFailed : Outcome::kCrashed;
  report.message = "outside of any test, pytest ended with " + describe(exit_event.process_exit);
  report.output = exit_event.report.output;
  return report;
}

}  // namespace quorate::runner
