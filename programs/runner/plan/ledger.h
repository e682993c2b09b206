// SPDX-License-Identifier: Apache-2.0
// TestLedger: records every test of a run with all its attempts.
//
// The last attempt determines the outcome. A test that first failed and then passed is flaky.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/test.h"

namespace quorate::runner {

// The index of a record in the ledger. A suite or a pytest file has one record per test.
using RecordId = uint32_t;

struct Attempt {
  AttemptReport report;
  uint32_t slot = 0;
  Instant started_at;
  std::string worker = {};      // the worker that ran it; empty for a local run
  std::string attempt_id = {};  // the cluster's attempt ID, such as "3-17-4711"
};

struct TestResultRecord {
  std::string name;
  std::vector<Attempt> attempts;
  bool is_done = false;

  // REQUIRES: is_done.
  [[nodiscard]] const AttemptReport& report() const { return attempts.back().report; }
  [[nodiscard]] bool has_failed() const { return is_done && is_failure(report().outcome); }
  [[nodiscard]] bool is_flaky() const {
    return is_done && !has_failed() && is_failure(attempts.front().report.outcome);
  }
};

class TestLedger {
 public:
  // A failed test may be retried up to `retries` times. Unless `keeps_output` is set, the output of
  // passed tests is dropped, because it is large in total and rarely read.
  explicit TestLedger(uint32_t retries, bool keeps_output = false)
      : retries_(retries), keeps_output_(keeps_output) {}

  RecordId add(std::string name);
  // Records an attempt. Returns false if the caller must run the test again: it failed, has retries
  // left, and `may_retry` is set. Otherwise the result is final, and the function returns true.
  bool record_attempt(RecordId test, Attempt attempt, bool may_retry = true);

  [[nodiscard]] const std::vector<TestResultRecord>& records() const { return records_; }
  [[nodiscard]] size_t done_count() const { return done_count_; }
  [[nodiscard]] size_t count(Outcome outcome) const {
    return counts_[static_cast<size_t>(outcome)];
  }
  [[nodiscard]] size_t failures() const { return failures_; }

  // Returns the tests that have failed or turned out flaky since the last call, in order.
  [[nodiscard]] std::vector<RecordId> drain_updates() { return std::exchange(updates_, {}); }

 private:
  const uint32_t retries_;
  const bool keeps_output_;
  std::vector<TestResultRecord> records_;
  std::vector<RecordId> updates_;
  std::array<size_t, kOutcomeCount> counts_ = {};
  size_t done_count_ = 0;
  size_t failures_ = 0;
  size_t kept_bytes_ = 0;
};

// A test that is currently running.
struct RunningTest {
  std::string name;
  uint32_t slot = 0;
  Instant started_at;
  std::string worker = {};  // empty: this machine
};

// The state of one worker of a cluster.
struct WorkerState {
  std::string name;
  uint32_t slots = 0;
  uint32_t busy_slots = 0;  // CPUs in use, by tasks of any run
  bool is_lost = false;
  Instant lost_at = {};
  std::string address = {};  // address of its output server
};

// A read-only view of a run for display. LocalRun implements it for local runs, RemoteRunTracker
// for a cluster.
class RunProgressView {
 public:
  virtual ~RunProgressView() = default;

  [[nodiscard]] virtual const TestLedger& ledger() const = 0;
  // Returns whether every test has its final result.
  [[nodiscard]] virtual bool is_complete() const = 0;
  [[nodiscard]] virtual uint32_t slots() const = 0;
  [[nodiscard]] virtual std::vector<RunningTest> running() const = 0;
  // Empty for a local run.
  [[nodiscard]] virtual std::vector<WorkerState> workers() const { return {}; }
  // Returns how many tests there will be, or zero if that is not known yet.
  [[nodiscard]] virtual size_t planned_tests() const = 0;
  // Returns the number of pytest files and suites (commands such as `go test`). Their tests are not
  // known before they run, so progress is counted in these units.
  [[nodiscard]] virtual size_t file_count() const = 0;
  [[nodiscard]] virtual bool has_suites() const = 0;
  [[nodiscard]] virtual size_t files_done() const = 0;
  // expected_duration() estimates the total duration of all tests from earlier runs, and returns
  // zero if too few tests have a recorded duration. expected_remaining() estimates the duration of
  // the remaining tests.
  [[nodiscard]] virtual Duration expected_duration() const = 0;
  [[nodiscard]] virtual Duration expected_remaining(Instant now) const = 0;
};

}  // namespace quorate::runner
