// SPDX-License-Identifier: Apache-2.0
// Ledger: every test of a run with its attempts, and the verdict that they add up to.
//
// The last attempt counts. A test that failed first and passed later is flaky.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// The position of a record in the ledger. A suite or a file of pytest has many records.
using RecordId = uint32_t;

struct Attempt {
  Report report;
  uint32_t slot = 0;
  Instant started;
  std::string worker = {};   // the machine of a cluster that ran it; empty: this machine
  std::string attempt = {};  // the lease by which it ran there, such as "3-17-4711"
};

struct Record {
  std::string name;
  std::vector<Attempt> attempts;
  bool is_done = false;

  // REQUIRES: is_done.
  [[nodiscard]] const Report& report() const { return attempts.back().report; }
  [[nodiscard]] bool has_failed() const { return is_done && is_failure(report().outcome); }
  [[nodiscard]] bool is_flaky() const {
    return is_done && !has_failed() && is_failure(attempts.front().report.outcome);
  }
};

class Ledger {
 public:
  // By default the output of successful tests is dropped: there are thousands, and it is rarely
  // read.
  explicit Ledger(uint32_t retries, bool keeps_output = false)
      : retries_(retries), keeps_output_(keeps_output) {}

  RecordId add(std::string name);
  // Records an attempt. Returns whether the test is done; otherwise it must run again, which
  // `may_retry` allows.
  bool close(RecordId test, Attempt attempt, bool may_retry = true);

  [[nodiscard]] const std::vector<Record>& records() const { return records_; }
  [[nodiscard]] size_t done() const { return done_; }
  [[nodiscard]] size_t count(Outcome outcome) const {
    return counts_[static_cast<size_t>(outcome)];
  }
  [[nodiscard]] size_t failures() const { return failures_; }

  // Tests that failed or turned out to be flaky since the last call, in the order of events.
  [[nodiscard]] std::vector<RecordId> drain_updates() { return std::exchange(updates_, {}); }

 private:
  const uint32_t retries_;
  const bool keeps_output_;
  std::vector<Record> records_;
  std::vector<RecordId> updates_;
  std::array<size_t, kOutcomes> counts_ = {};
  size_t done_ = 0;
  size_t failures_ = 0;
  size_t kept_bytes_ = 0;
};

}  // namespace quorate::runner
