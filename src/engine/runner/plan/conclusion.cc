// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/plan/conclusion.h"

#include <algorithm>

namespace quorate::runner {

Conclusion conclude(const Progress& run) {
  const Ledger& ledger = run.ledger();
  if (ledger.failures() > ledger.count(Outcome::kLost)) {
    return Conclusion::kFailed;
  }
  const bool has_all = std::all_of(ledger.records().begin(), ledger.records().end(),
                                   [](const Record& record) { return record.is_done; });
  if (ledger.failures() > 0 || !has_all || !run.is_complete()) {
    return Conclusion::kIncomplete;
  }
  return ledger.records().empty() ? Conclusion::kEmpty : Conclusion::kPassed;
}

std::optional<Report> failure_of_session(const Event& ended) {
  if (ended.ending.exit_code == 0 && ended.ending.signal == 0) {
    return std::nullopt;
  }
  Report report;
  report.outcome = ended.ending.signal == 0 ? Outcome::kFailed : Outcome::kCrashed;
  report.message = "outside of any test, pytest ended with " + describe(ended.ending);
  report.output = ended.report.output;
  return report;
}

}  // namespace quorate::runner
