// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/store.h"

#include <gtest/gtest.h>

#include <filesystem>

namespace quorate::runner {
namespace {

TestResultRecord recorded(const std::string& name, int64_t millis, std::vector<Outcome> outcomes) {
  TestResultRecord record;
  record.name = name;
  record.is_done = true;
  for (const Outcome outcome : outcomes) {
    Attempt attempt;
    attempt.report.outcome = outcome;
    attempt.report.duration = Duration::millis(millis);
    record.attempts.push_back(attempt);
  }
  return record;
}

TEST(store, persists_test_durations_and_past_runs) {
  const std::string cache = ::testing::TempDir() + "quorate_store";
  std::filesystem::remove_all(cache);
  const std::string name = "a \"b\"\n::c";
  {
    HistoryStore store(cache, "/some/project");
    EXPECT_FALSE(store.load_run("").ok());
    EXPECT_TRUE(store.record_results("s", {recorded(name, 400, {Outcome::kPassed})}).ok());
    EXPECT_TRUE(
        store.record_results("s", {recorded(name, 800, {Outcome::kFailed, Outcome::kPassed})})
            .ok());
    for (int run = 1; run <= 25; ++run) {
      EXPECT_EQ(store.next_run_id(), std::to_string(run));
      EXPECT_TRUE(store
                      .add_run({store.next_run_id(), {"list", "x y"}, "today", "1 failed", {}},
                               "{\"test\":\"t\",\"outcome\":\"failed\",\"seconds\":1.5}\n"
                               "{\"test\":\"u\",\"outcome\":\"not run\"}\n")
                      .ok());
    }
  }
  const HistoryStore store(cache, "/some/project");
  const TestHistory* history = store.find("s", name);
  ASSERT_NE(history, nullptr);
  EXPECT_EQ(history->mean_duration, Duration::millis(500));
  EXPECT_EQ(history->runs, 2U);
  EXPECT_EQ(history->flaky, 1U);
  EXPECT_EQ(store.find("other", name), nullptr);
  EXPECT_EQ(HistoryStore(cache, "/other/project").find("s", name), nullptr);
  const Result<PastRun> run = store.load_run("");
  ASSERT_TRUE(run.ok());
  EXPECT_EQ(run->id, "25");
  EXPECT_EQ(run->args, (std::vector<std::string>{"list", "x y"}));
  ASSERT_EQ(run->results.size(), 2U);
  EXPECT_TRUE(run->results[0].has_failed());
  EXPECT_FALSE(run->results[1].has_run());
  EXPECT_TRUE(store.load_run("6").ok());
  EXPECT_FALSE(store.load_run("5").ok());  // only the last runs are kept
  std::filesystem::remove_all(cache);
}

TEST(store, only_the_user_can_read_the_key_of_a_run) {
  namespace fs = std::filesystem;
  const std::string cache = ::testing::TempDir() + "quorate_store_key";
  fs::remove_all(cache);
  HistoryStore store(cache, "/some/project");
  ASSERT_TRUE(
      store.add_run({"1", {"list", "x"}, "today", "1 passed", {}, "run", "pool", "key"}, "").ok());
  size_t files = 0;
  for (const auto& entry : fs::recursive_directory_iterator(cache)) {
    if (entry.is_regular_file()) {
      ++files;
      EXPECT_EQ(entry.status().permissions(), fs::perms::owner_read | fs::perms::owner_write)
          << entry.path();
    }
  }
  EXPECT_EQ(files, 2U);
  fs::remove_all(cache);
}

}  // namespace
}  // namespace quorate::runner
