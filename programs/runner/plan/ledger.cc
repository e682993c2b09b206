// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/ledger.h"

#include "programs/runner/plan/verdict.h"

namespace quorate::runner {
namespace {

// The limit for the stored output of all failed tests together. Beyond it, a failure keeps only the
// few lines that explain it (AttemptReport::detail).
constexpr size_t kOutputBytesMax = 64 * 1024 * 1024;

}  // namespace

RecordId TestLedger::add(std::string name) {
  records_.push_back({std::move(name), {}, false});
  return static_cast<RecordId>(records_.size() - 1);
}

bool TestLedger::record_attempt(RecordId test, Attempt attempt, bool may_retry) {
  TestResultRecord& record = records_[test];
  const Outcome outcome = attempt.report.outcome;
  if (is_failure(outcome)) {
    extract_failure_details(attempt.report);
    kept_bytes_ += attempt.report.output.size();
    if (kept_bytes_ > kOutputBytesMax) {
      attempt.report.output = attempt.report.detail;
    }
  } else if (!keeps_output_) {
    attempt.report.output.clear();
  }
  record.attempts.push_back(std::move(attempt));
  if (may_retry && is_failure(outcome) && record.attempts.size() <= retries_) {
    return false;
  }
  record.is_done = true;
  ++done_count_;
  ++counts_[static_cast<size_t>(outcome)];
  if (is_failure(outcome)) {
    ++failures_;
  }
  if (is_failure(outcome) || record.is_flaky()) {
    updates_.push_back(test);
  }
  return true;
}

}  // namespace quorate::runner
