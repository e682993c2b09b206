// SPDX-License-Identifier: Apache-2.0
// Suites: how long the tests of a suite take, and how they ended lately. The durations decide which
// task begins first, and how many share a batch.
//
//   1. The table has at most kTaskHistoryMax tests.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "service/task/limits.h"
#include "service/task/record.h"
#include "service/task/verbs.h"
#include "state/table.h"

namespace quorate::service::task {

class Suites {
 public:
  struct Outcome {
    Duration duration = {};
    bool has_failed = false;
    bool is_flaky = false;
  };

  explicit Suites(Table& table, size_t tests_max = limits::kTaskHistoryMax)
      : table_(table), tests_max_(tests_max) {}

  // `key` is a test_key(). This may move the hand.
  void remember(const std::string& key, const Outcome& outcome, Stamp at);
  void clear();
  void restore_hand(std::string_view hand) { hand_ = hand; }
  // Takes a record of an image; returns false if it is damaged.
  [[nodiscard]] bool restore(std::string_view record);

  // Zero if the test is unknown.
  [[nodiscard]] Duration expected(std::string_view key) const;
  [[nodiscard]] HistoryPage page(const History& query) const;
  [[nodiscard]] size_t size() const { return tests_; }
  // The key at which the search for a test to forget goes on. It is state: see Totals.
  [[nodiscard]] const std::string& hand() const { return hand_; }

 private:
  void forget_a_test();

  Table& table_;
  const size_t tests_max_;
  size_t tests_ = 0;
  std::string hand_;
};

}  // namespace quorate::service::task
