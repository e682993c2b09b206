// SPDX-License-Identifier: Apache-2.0
#include "service/task/suite_history.h"

#include <algorithm>

namespace quorate::service::task {
namespace {

// The expected duration is a moving average, in which the old value weighs this many times as much
// as a new sample.
constexpr int64_t kOldAverageWeight = 3;
// If statistics for too many tests are stored, the least recently run of this many is evicted.
constexpr int kEvictionSampleSize = 16;

}  // namespace

// Updates a test's statistics with one outcome. A failed test may have ended early, so a failure
// does not change the test's expected duration, unless this is its first run.
void SuiteHistory::record_outcome(const std::string& key, const Outcome& outcome, Stamp now) {
  const auto existing = table_.find(key);
  TestHistoryRecord test =
      existing.has_value() ? decode_record<TestHistoryRecord>(*existing) : TestHistoryRecord();
  if (test.runs == 0) {
    test.expected_duration = outcome.duration;
  } else if (!outcome.has_failed) {
    // Update the moving average by the difference, because a weighted sum could overflow.
    test.expected_duration = test.expected_duration +
                             (outcome.duration - test.expected_duration) / (kOldAverageWeight + 1);
  }
  ++test.runs;
  if (outcome.has_failed) {
    ++test.failures;
  }
  if (outcome.is_flaky) {
    ++test.flakes;
  }
  std::string recent_results = "p";
  if (outcome.has_failed) {
    recent_results = "F";
  } else if (outcome.is_flaky) {
    recent_results = "f";
  }
  recent_results.append(test.recent_results.substr(0, TestHistoryRecord::kResultsMax - 1));
  test.recent_results = recent_results;
  test.last_run_at = now;
  const std::string bytes = encode_record(test);
  if (!existing.has_value()) {
    ++test_count_;
    evict_if_full();
  }
  table_.put(key, bytes);
}

// Evicts the statistics of one test if too many are stored. To approximate LRU, it examines
// kEvictionSampleSize tests, starting at the cursor eviction_cursor_, and picks the least recently
// run.
void SuiteHistory::evict_if_full() {
  if (test_count_ <= tests_max_) {
    return;
  }
  std::string oldest;
  Stamp oldest_at = Stamp::never();
  const std::string first(1, static_cast<char>(RecordKind::kTestHistory));
  Table::Cursor cursor = table_.at_or_after(std::max(eviction_cursor_, first));
  for (int scanned = 0; scanned < kEvictionSampleSize; ++scanned, cursor.next()) {
    if (!cursor.valid()) {
      cursor = table_.at_or_after(first);  // wrap around; test records are the last in the table
    }
    if (const Stamp stamp = decode_record<TestHistoryRecord>(cursor.record()).last_run_at;
        stamp < oldest_at) {
      oldest_at = stamp;
      oldest = cursor.key();
    }
  }
  eviction_cursor_ = cursor.valid() ? std::string(cursor.key()) : first;
  table_.erase(oldest);
  --test_count_;
}

void SuiteHistory::clear() {
  test_count_ = 0;
  eviction_cursor_.clear();
}

bool SuiteHistory::restore(std::string_view record) {
  TestHistoryRecord test;
  ++test_count_;
  return read_value(record, test);
}

Duration SuiteHistory::expected_duration(std::string_view key) const {
  const auto test = table_.find(key);
  if (!test.has_value()) {
    return Duration();
  }
  return decode_record<TestHistoryRecord>(*test).expected_duration;
}

HistoryPage SuiteHistory::page(const History& query) const {
  HistoryPage page;
  const std::string prefix = test_key(query.pool, query.suite);
  uint64_t scanned = 0;
  for (Table::Cursor cursor = table_.at_or_after(prefix + std::string(query.after));
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    const std::string_view name = cursor.key().substr(prefix.size());
    if (name == query.after) {
      continue;
    }
    if (page.tests.size() == page_size_for(query.limit) || scanned++ == limits::kTaskScannedMax) {
      page.more = true;
      break;
    }
    page.next = name;
    const TestHistoryRecord test = decode_record<TestHistoryRecord>(cursor.record());
    if (!query.flaky || test.recent_results.contains('f')) {
      page.tests.push_back({name, test.expected_duration, test.runs, test.failures, test.flakes,
                            test.recent_results});
    }
  }
  if (!page.more) {
    page.next = std::string_view();
  }
  return page;
}

}  // namespace quorate::service::task
