// SPDX-License-Identifier: Apache-2.0
#include "service/task/suite_history.h"

#include <algorithm>

namespace quorate::service::task {
namespace {

// The expected duration is a moving average, in which the old value weighs this many times as much
// as a new sample.
constexpr int64_t kOldShare = 3;
// If statistics for too many tests are stored, the least recently run of this many is evicted.
constexpr int kForgetAmong = 16;

}  // namespace

// Updates a test's statistics with one outcome. A failed test may have ended early, so a failure
// does not change the test's expected duration, unless this is its first run.
void SuiteHistory::remember(const std::string& key, const Outcome& outcome, Stamp at) {
  const auto before = table_.find(key);
  TestHistoryRecord test =
      before.has_value() ? parsed<TestHistoryRecord>(*before) : TestHistoryRecord();
  if (test.runs == 0) {
    test.expected = outcome.duration;
  } else if (!outcome.has_failed) {
    // Update the moving average by the difference, because a weighted sum could overflow.
    test.expected = test.expected + (outcome.duration - test.expected) / (kOldShare + 1);
  }
  ++test.runs;
  if (outcome.has_failed) {
    ++test.failures;
  }
  if (outcome.is_flaky) {
    ++test.flakes;
  }
  std::string last = "p";
  if (outcome.has_failed) {
    last = "F";
  } else if (outcome.is_flaky) {
    last = "f";
  }
  last.append(test.last.substr(0, TestHistoryRecord::kResultsMax - 1));
  test.last = last;
  test.at = at;
  const std::string bytes = encoded(test);
  if (!before.has_value()) {
    ++tests_;
    forget_a_test();
  }
  table_.put(key, bytes);
}

// Evicts the statistics of one test if too many are stored. To approximate LRU, it examines
// kForgetAmong tests, starting at the cursor hand_, and picks the least recently run.
void SuiteHistory::forget_a_test() {
  if (tests_ <= tests_max_) {
    return;
  }
  std::string oldest;
  Stamp oldest_at = Stamp::never();
  const std::string first(1, static_cast<char>(RecordKind::kTest));
  Table::Cursor at = table_.at_or_after(std::max(hand_, first));
  for (int scanned = 0; scanned < kForgetAmong; ++scanned, at.next()) {
    if (!at.valid()) {
      at = table_.at_or_after(first);  // wrap around; test records are the last in the table
    }
    if (const Stamp stamp = parsed<TestHistoryRecord>(at.record()).at; stamp < oldest_at) {
      oldest_at = stamp;
      oldest = at.key();
    }
  }
  hand_ = at.valid() ? std::string(at.key()) : first;
  table_.erase(oldest);
  --tests_;
}

void SuiteHistory::clear() {
  tests_ = 0;
  hand_.clear();
}

bool SuiteHistory::restore(std::string_view record) {
  TestHistoryRecord test;
  ++tests_;
  return read_value(record, test);
}

Duration SuiteHistory::expected(std::string_view key) const {
  const auto test = table_.find(key);
  if (!test.has_value()) {
    return Duration();
  }
  return parsed<TestHistoryRecord>(*test).expected;
}

HistoryPage SuiteHistory::page(const History& query) const {
  HistoryPage page;
  const std::string suite = test_key(query.pool, query.suite);
  uint64_t scanned = 0;
  for (Table::Cursor at = table_.at_or_after(suite + std::string(query.after));
       at.valid() && at.key().starts_with(suite); at.next()) {
    const std::string_view name = at.key().substr(suite.size());
    if (name == query.after) {
      continue;
    }
    if (page.tests.size() == page_of(query.limit) || scanned++ == limits::kTaskScannedMax) {
      page.more = true;
      break;
    }
    page.next = name;
    const TestHistoryRecord test = parsed<TestHistoryRecord>(at.record());
    if (!query.flaky || test.last.find('f') != std::string_view::npos) {
      page.tests.push_back({name, test.expected, test.runs, test.failures, test.flakes, test.last});
    }
  }
  if (!page.more) {
    page.next = std::string_view();
  }
  return page;
}

}  // namespace quorate::service::task
