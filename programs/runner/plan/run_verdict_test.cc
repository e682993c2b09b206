// SPDX-License-Identifier: Apache-2.0
// Tests that a run passes only if every test has passed, whatever happens to its processes.
#include "programs/runner/plan/run_verdict.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "base/prng.h"
#include "programs/runner/plan/run.h"
#include "programs/runner/plan/tracker.h"
#include "testing/seed.h"

namespace quorate::runner {
namespace {

AttemptReport report_with(Outcome outcome) {
  AttemptReport made;
  made.outcome = outcome;
  return made;
}

// Simulates pytest processes that fail, crash, omit results and change test ids. It records the
// true outcome of each test.
class RandomPytest {
 public:
  RandomPytest(runner::LocalRun& run, Prng& prng)
      : run_(run), prng_(prng), rarity_(2 + prng.below(30)) {}

  void play(const TestProcessSpec& process) {
    if (happens()) {
      run_.handle({ProcessEvent::Type::kFileNotStarted, process.id, {}});
      return;
    }
    run_.handle({ProcessEvent::Type::kProcessStarted, process.id, {}});
    if (happens()) {
      has_passed_[process.file] = false;
      crash(process);
      return;
    }
    const std::vector<std::string> names = collect(process);
    run_.handle({ProcessEvent::Type::kTestsCollected, process.id, {}, {}, names});
    for (const std::string& name : names) {
      run_.handle({ProcessEvent::Type::kTestStarted, process.id, {}, name});
      if (happens()) {
        crash(process);
        return;
      }
      if (!happens()) {
        has_passed_[name] = !happens();
        const Outcome outcome = has_passed_[name] ? Outcome::kPassed : Outcome::kFailed;
        run_.handle({ProcessEvent::Type::kResult, process.id, {}, name, {}, report_with(outcome)});
      }
    }
    run_.handle({ProcessEvent::Type::kFileComplete, process.id, {}});
  }

  [[nodiscard]] bool have_all_passed() const {
    return std::all_of(has_passed_.begin(), has_passed_.end(),
                       [](const auto& each) { return each.second; });
  }

 private:
  bool happens() { return prng_.below(rarity_) == 0; }

  std::vector<std::string> collect(const TestProcessSpec& process) {
    std::vector<std::string> names;
    for (const std::string function : {"::a", "::b", "::c"}) {
      const std::string name =
          process.file + function + (happens() ? std::to_string(process.id) : "");
      if (process.names.empty() ||
          std::count(process.names.begin(), process.names.end(), name) > 0) {
        names.push_back(name);
        has_passed_.try_emplace(name, false);
      }
    }
    return names;
  }

  void crash(const TestProcessSpec& process) {
    constexpr int kSignals[] = {0, 9, 11};
    ProcessExit process_exit;
    process_exit.signal = kSignals[prng_.below(3)];
    run_.handle({ProcessEvent::Type::kProcessExited, process.id, {}, {}, {}, {}, process_exit});
  }

  runner::LocalRun& run_;
  Prng& prng_;
  const uint64_t rarity_;
  std::map<std::string, bool> has_passed_;
};

TEST(conclusion, a_run_has_passed_exactly_if_each_test_and_each_check_has_passed) {
  std::map<RunVerdict, size_t> seen;
  for (uint64_t round = 0; round < 3'000; ++round) {
    Prng prng(quorate::testing::seed(round));
    const auto below = [&prng](uint64_t bound) { return static_cast<uint32_t>(prng.below(bound)); };
    runner::LocalRun run({1 + below(3), below(3), below(2), {}}, {});
    for (const char* const name : {"f", "g"}) {
      run.add_file({name, {}, false, {}, 0, {}});
    }
    RandomPytest pytest(run, prng);
    while (const auto process = run.next_process()) {
      pytest.play(*process);
    }
    const bool check_fails = below(10) == 0;
    if (check_fails) {
      run.add_result(std::string(kPytestSession), report_with(Outcome::kFailed));
    }
    const bool is_good = pytest.have_all_passed() && !check_fails;
    ASSERT_EQ(compute_run_verdict(run), is_good ? RunVerdict::kPassed : RunVerdict::kFailed)
        << round;
    ++seen[compute_run_verdict(run)];
  }
  EXPECT_GT(seen[RunVerdict::kPassed], 300U);
  EXPECT_GT(seen[RunVerdict::kFailed], 300U);
}

// Simulates one run of a suite and removes the reported tests from `missing`. Returns the failed
// tests, including "" if the command itself failed.
std::set<std::string> play_suite(runner::LocalRun& run, const TestProcessSpec& process, Prng& prng,
                                 std::set<std::string>& missing) {
  std::set<std::string> failed;
  for (const std::string name : {"p::a", "p::b", "p"}) {
    const uint64_t fate = prng.below(6);  // 0: the test is missing; 1: it fails
    if (fate == 1 || (fate > 1 && name != "p")) {
      const AttemptReport report = report_with(fate == 1 ? Outcome::kFailed : Outcome::kPassed);
      run.handle({ProcessEvent::Type::kResult, process.id, {}, name, {}, report});
      missing.erase(name);
    }
    if (fate == 1) {
      failed.insert(name);
    }
  }
  const Outcome outcome = prng.below(4) == 0 ? Outcome::kFailed : Outcome::kPassed;
  run.handle({ProcessEvent::Type::kProcessExited, process.id, {}, {}, {}, report_with(outcome)});
  if (is_failure(outcome)) {
    failed.insert("");
  }
  return failed;
}

TEST(conclusion, a_retried_suite_passes_only_if_its_last_attempt_passes_all_earlier_failures) {
  std::map<RunVerdict, size_t> seen;
  for (uint64_t round = 0; round < 2'000; ++round) {
    Prng prng(quorate::testing::seed(round));
    runner::LocalRun run({1, static_cast<uint32_t>(prng.below(3)), 0, {}}, {});
    runner::TestSpec suite;
    suite.name = "tool";
    suite.command.adapter = "any";
    run.add_test(suite);
    std::set<std::string> failed;
    std::set<std::string> ever_failed;
    std::set<std::string> missing;  // tests that the last run did not report
    while (const auto process = run.next_process()) {
      missing = {"p::a", "p::b"};
      failed = play_suite(run, *process, prng, missing);
      ever_failed.insert(failed.begin(), failed.end());
    }
    const bool is_bad = !failed.empty() ||
                        std::any_of(missing.begin(), missing.end(),
                                    [&](const auto& name) { return ever_failed.contains(name); });
    ASSERT_EQ(compute_run_verdict(run) == RunVerdict::kFailed, is_bad) << round;
    ASSERT_NE(compute_run_verdict(run), RunVerdict::kIncomplete) << round;
    ++seen[compute_run_verdict(run)];
  }
  EXPECT_GT(seen[RunVerdict::kPassed], 300U);
  EXPECT_GT(seen[RunVerdict::kFailed], 300U);
}

TEST(conclusion, a_run_without_tests_or_without_a_result_has_not_passed) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  EXPECT_EQ(compute_run_verdict(run), RunVerdict::kEmpty);
  run.add_file({"f", {}, false, {}, 0, {}});
  const auto process = run.next_process();
  run.handle({ProcessEvent::Type::kTestsCollected, process->id, {}, {}, {"f::a"}});
  run.stop();
  run.handle({ProcessEvent::Type::kFileComplete, process->id, {}});
  EXPECT_EQ(compute_run_verdict(run), RunVerdict::kIncomplete);
}

// The client has listed two tests, and a worker reports the tests in `passed` as passed.
RunVerdict conclude_after(const std::vector<std::string>& passed, Outcome of_task) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"f::a[10:00]", "f::b"}, {});
  TaskUpdate update = {1, "f", TaskUpdate::State::kEnded, "w", "7-1-50", report_with(of_task)};
  for (const std::string& name : passed) {
    update.records.push_back({name, std::vector<Attempt>(1), true});
  }
  tracker.record_progress({update}, {});
  return compute_run_verdict(tracker);
}

TEST(conclusion, a_worker_must_report_each_test_that_the_client_has_listed) {
  EXPECT_EQ(conclude_after({"f::a[10:00]", "f::b"}, Outcome::kPassed), RunVerdict::kPassed);
  EXPECT_EQ(conclude_after({"f::a[10:01]", "f::b"}, Outcome::kPassed), RunVerdict::kPassed);
  EXPECT_EQ(conclude_after({"f::a[10:00]", "f::c"}, Outcome::kPassed), RunVerdict::kFailed);
  EXPECT_EQ(conclude_after({"f::b"}, Outcome::kPassed), RunVerdict::kFailed);
  EXPECT_EQ(conclude_after({"f::a[10:00]", "f::b"}, Outcome::kFailed), RunVerdict::kFailed);
}

}  // namespace
}  // namespace quorate::runner
