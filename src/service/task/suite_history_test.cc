// SPDX-License-Identifier: Apache-2.0
#include "service/task/suite_history.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::service::task {
namespace {

class SuiteHistoryTest : public ::testing::Test {
 protected:
  void ran(std::string_view name, const SuiteHistory::Outcome& outcome = {}) {
    now = now + Duration::seconds(1);
    suites.record_outcome(test_key("p", "s", name), outcome, now);
  }
  std::string names(History query = {}) const {
    query.pool = "p";
    query.suite = "s";
    const HistoryPage page = suites.page(query);
    std::string text;
    for (const TestHistoryView& test : page.tests) {
      text += std::string(test.name) + ":" + std::string(test.recent_results) + " ";
    }
    return text + std::string(page.next);
  }

  Stamp now;
  Table table;
  SuiteHistory suites{table, 3};
};

TEST_F(SuiteHistoryTest, a_failure_does_not_change_a_known_duration) {
  const std::string key = test_key("p", "s", "a");
  EXPECT_EQ(suites.expected_duration(key), Duration());
  ran("a", {.duration = Duration::seconds(4)});
  ran("a", {.duration = Duration::seconds(8)});
  EXPECT_EQ(suites.expected_duration(key), Duration::seconds(5));
  ran("a", {.duration = Duration::millis(1), .has_failed = true});
  EXPECT_EQ(suites.expected_duration(key), Duration::seconds(5));
  EXPECT_EQ(names(), "a:Fpp ");
}

TEST_F(SuiteHistoryTest, only_the_last_results_are_kept) {
  ran("a", {.is_flaky = true});
  EXPECT_EQ(names({.flaky = true}), "a:f ");
  for (size_t count = 0; count < TestHistoryRecord::kResultsMax; ++count) {
    ran("a");
  }
  EXPECT_EQ(names({.flaky = true}), "");
}

TEST_F(SuiteHistoryTest, a_new_test_replaces_the_one_that_ran_longest_ago) {
  for (const std::string_view name : {"a", "b", "c", "a", "d"}) {
    ran(name);
  }
  EXPECT_EQ(names(), "a:pp c:p d:p ");
  EXPECT_EQ(suites.size(), 3u);
  EXPECT_FALSE(suites.eviction_cursor().empty());
}

TEST_F(SuiteHistoryTest, a_page_has_a_cursor_for_the_next_page) {
  ran("a");
  ran("b");
  ran("c");
  History query;
  query.limit = 2;
  EXPECT_EQ(names(query), "a:p b:p b");
  query.after = "b";
  EXPECT_EQ(names(query), "c:p ");
}

}  // namespace
}  // namespace quorate::service::task
