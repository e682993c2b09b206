// SPDX-License-Identifier: Apache-2.0
// SuiteHistory: the durations and recent results of the tests of each suite. The durations decide
// which task starts first, and how many tasks share a batch.
//
// Invariant: the table has at most kTaskHistoryMax tests.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "service/task/limits.h"
#include "service/task/record.h"
#include "service/task/verbs.h"
#include "state/table.h"

namespace quorate::service::task {

class SuiteHistory {
 public:
  struct Outcome {
    Duration duration = {};
    bool has_failed = false;
    bool is_flaky = false;
  };

  explicit SuiteHistory(Table& table, size_t tests_max = limits::kTaskHistoryMax)
      : table_(table), tests_max_(tests_max) {}

  // Records a result in the history of a test; `key` comes from test_key(). If too many tests are
  // stored, another test is evicted. That moves the eviction cursor eviction_cursor(), which the
  // caller must save.
  void record_outcome(const std::string& key, const Outcome& outcome, Stamp now);
  void clear();
  void restore_eviction_cursor(std::string_view cursor) { eviction_cursor_ = cursor; }
  // Restores a record from a snapshot. Returns false if it is malformed.
  [[nodiscard]] bool restore(std::string_view record);

  // Returns the expected duration of a test, or zero if the test is unknown.
  [[nodiscard]] Duration expected_duration(std::string_view key) const;
  [[nodiscard]] HistoryPage page(const History& query) const;
  [[nodiscard]] size_t size() const { return test_count_; }
  // When the history is full, a scan picks a test to evict. Returns the table key at which the next
  // scan starts, like the hand in the CLOCK algorithm. The key is replicated in the GroupCounters
  // record, so that all replicas evict the same test.
  [[nodiscard]] const std::string& eviction_cursor() const { return eviction_cursor_; }

 private:
  void evict_if_full();

  Table& table_;
  const size_t tests_max_;
  size_t test_count_ = 0;
  std::string eviction_cursor_;
};

}  // namespace quorate::service::task
