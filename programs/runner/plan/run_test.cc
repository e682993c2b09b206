// SPDX-License-Identifier: Apache-2.0
// Scenario tests of LocalRun: a table says how each process behaves, and the test checks the
// verdicts.
#include "programs/runner/plan/run.h"

#include <gtest/gtest.h>

#include <functional>

namespace quorate::runner {
namespace {

AttemptReport report(Outcome outcome) {
  AttemptReport made;
  made.outcome = outcome;
  made.duration = Duration::millis(1);
  return made;
}

ProcessExit exited(int code, int signal = 0) {
  ProcessExit made;
  made.exit_code = code;
  made.signal = signal;
  return made;
}

// A fake machine that runs all processes instantly, with scripted outcomes.
class Player {
 public:
  explicit Player(runner::LocalRun& run) : run_(run) {}

  // The outcome of each test as a function of the attempt number. Tests without an entry pass.
  std::map<std::string, std::function<Outcome(int)>> tests;
  // Tests during which their process dies, and how it dies.
  std::map<std::string, ProcessExit> crashes;
  // How a process exits after it has run all its tests.
  ProcessExit end = exited(0);
  std::vector<std::string> log;  // the tests of each process

  void run_all() {
    while (const auto process = run_.next_process()) {
      run(*process);
    }
  }

 private:
  void run(const TestProcessSpec& process) {
    std::string line;
    for (const std::string& name : process.names) {
      line += (line.empty() ? "" : " ") + name;
    }
    log.push_back(line);
    now_ = now_ + Duration::seconds(1);
    run_.handle({ProcessEvent::Type::kProcessStarted, process.id, now_});
    for (const std::string& name : process.names) {
      run_.handle({ProcessEvent::Type::kTestStarted, process.id, now_, name});
      const auto crash = crashes.find(name);
      if (crash != crashes.end()) {
        const ProcessExit process_exit = crash->second;
        if (process_exit.signal == 9) {
          crashes.erase(crash);  // a SIGKILL from a user or the kernel happens only once
        }
        run_.handle(
            {ProcessEvent::Type::kProcessExited, process.id, now_, {}, {}, {}, process_exit});
        return;
      }
      const Outcome outcome =
          tests.contains(name) ? tests[name](++attempts_[name]) : Outcome::kPassed;
      run_.handle({ProcessEvent::Type::kResult, process.id, now_, name, {}, report(outcome)});
    }
    run_.handle({ProcessEvent::Type::kProcessExited, process.id, now_, {}, {}, {}, end});
  }

  runner::LocalRun& run_;
  std::map<std::string, int> attempts_;
  Instant now_;
};

// Adds tests of one GoogleTest program. With `from_ctest`, each also has its own command.
void add_program(runner::LocalRun& run, const std::vector<std::string>& names, bool from_ctest) {
  LaunchSpec program;
  program.argv = {"program"};
  run.add_program("family", program);
  for (const std::string& name : names) {
    runner::TestSpec test;
    test.name = test.case_name = name;
    test.family = "family";
    test.expected_duration = Duration::millis(1);
    test.is_disabled = name.starts_with("DISABLED_");
    test.unrunnable_reason = test.is_disabled ? "disabled" : "";
    if (from_ctest) {
      test.command.argv = {"program", name};
    }
    run.add_test(test);
  }
  ASSERT_TRUE(run.begin().ok());
}

std::string verdicts(const runner::LocalRun& run) {
  std::string all;
  for (const TestResultRecord& record : run.ledger().records()) {
    all += all.empty() ? "" : ", ";
    all += record.name + " " +
           (!record.is_done     ? "not run"
            : record.is_flaky() ? "flaky"
                                : std::string(name_of(record.report().outcome)));
  }
  return all;
}

// These tests are short enough to share a process.
const std::vector<std::string> kNames = {"a", "b", "c"};

TEST(run, a_crash_fails_only_the_running_test_and_the_remaining_tests_still_run) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  add_program(run, kNames, false);
  Player machine(run);
  machine.crashes = {{"b", exited(0, 11)}};
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a passed, b crashed, c passed");
  EXPECT_TRUE(run.is_finished());
}

TEST(run, a_test_counts_as_crashed_if_its_process_exits_with_zero_without_a_result) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  add_program(run, kNames, false);
  Player machine(run);
  machine.crashes = {{"b", exited(0)}};
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a passed, b crashed, c passed");
}

TEST(run, a_killed_test_is_retried_once) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  add_program(run, kNames, false);
  Player machine(run);
  machine.crashes = {{"b", exited(0, 9)}};
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a passed, b passed, c passed");
}

TEST(run, a_ctest_test_that_fails_in_a_batch_passes_if_its_separate_rerun_passes) {
  for (const bool alone_too : {false, true}) {
    runner::LocalRun run({1, 0, 0, {}}, {});
    add_program(run, kNames, true);
    Player machine(run);
    machine.tests["b"] = [alone_too](int attempt) {
      return attempt == 1 || alone_too ? Outcome::kFailed : Outcome::kPassed;
    };
    machine.run_all();
    EXPECT_EQ(verdicts(run),
              alone_too ? "a passed, b failed, c passed" : "a passed, b passed, c passed");
  }
}

TEST(run, a_passed_test_counts_as_failed_if_its_process_then_exits_with_an_error) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  add_program(run, {"a"}, false);
  Player machine(run);
  machine.end = exited(23);  // a leak was found
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a failed");
}

TEST(run, retries_distinguish_flaky_from_failed_tests) {
  runner::LocalRun run({1, 2, 0, {}}, {});
  add_program(run, kNames, false);
  Player machine(run);
  machine.tests["a"] = [](int attempt) {
    return attempt < 3 ? Outcome::kFailed : Outcome::kPassed;
  };
  machine.tests["b"] = [](int) { return Outcome::kFailed; };
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a flaky, b failed, c passed");
  EXPECT_EQ(run.ledger().records()[1].attempts.size(), 3U);
  EXPECT_EQ(run.ledger().failures(), 1U);
}

TEST(run, fail_fast_starts_no_test_after_the_first_failure) {
  runner::LocalRun run({1, 0, 1, {}}, {});
  for (const std::string& name : kNames) {
    runner::TestSpec test;
    test.name = name;
    test.command.argv = {name};
    run.add_test(test);
  }
  Player machine(run);
  machine.tests[""] = [](int) { return Outcome::kFailed; };
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a failed, b not run, c not run");
  EXPECT_TRUE(run.is_finished());
  EXPECT_FALSE(run.is_complete());
}

TEST(run, a_failed_setup_fails_the_tests_that_depend_on_it) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  std::vector<runner::TestSpec> tests(4);
  tests[0].unrunnable_reason = "not built";
  tests[1].prerequisites = {0};
  tests[2].run_after = {0, 1};
  tests[3].unrunnable_reason = "disabled";
  tests[3].is_disabled = true;
  for (size_t at = 0; at < tests.size(); ++at) {
    tests[at].name = std::string(1, static_cast<char>('a' + at));
    tests[at].command.argv = {"x"};
    run.add_test(tests[at]);
  }
  Player machine(run);
  machine.run_all();
  EXPECT_EQ(verdicts(run), "a failed, b failed, c passed, d skipped");
}

TEST(run, a_disabled_test_is_not_run_with_the_others_of_its_program) {
  for (const bool from_ctest : {false, true}) {
    runner::LocalRun run({1, 0, 0, {}}, {});
    add_program(run, {"DISABLED_a", "b", "DISABLED_c", "d"}, from_ctest);
    Player machine(run);
    machine.run_all();
    EXPECT_EQ(verdicts(run), "DISABLED_a skipped, b passed, DISABLED_c skipped, d passed");
  }
}

TEST(run, an_interrupt_leaves_no_failures) {
  runner::LocalRun run({2, 0, 0, {}}, {});
  runner::TestSpec test;
  test.name = "a";
  test.command.argv = {"a"};
  run.add_test(test);
  const auto process = run.next_process();
  ASSERT_TRUE(process);
  run.interrupt();
  run.handle({ProcessEvent::Type::kResult, process->id, {}, "", {}, report(Outcome::kCrashed)});
  run.handle({ProcessEvent::Type::kProcessExited, process->id, {}, {}, {}, {}, exited(0, 2)});
  EXPECT_EQ(verdicts(run), "a not run");
  EXPECT_TRUE(run.is_finished());
}

// ---- pytest files -------------------------------------------------------------------------------

FileShard file(const std::string& name) { return {name, {}, false, {}, 0, {}}; }

TEST(run, the_remaining_tests_of_a_file_run_in_a_new_process_after_a_crash) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  run.add_file(file("f"));
  auto process = run.next_process();
  ASSERT_TRUE(process);
  run.handle(
      {ProcessEvent::Type::kTestsCollected, process->id, {}, {}, {"f::a", "f::b", "f::c", "f::d"}});
  run.handle({ProcessEvent::Type::kTestStarted, process->id, {}, "f::a"});
  run.handle({ProcessEvent::Type::kResult, process->id, {}, "f::a", {}, report(Outcome::kPassed)});
  run.handle({ProcessEvent::Type::kTestStarted, process->id, {}, "f::b"});
  run.handle({ProcessEvent::Type::kProcessExited, process->id, {}, {}, {}, {}, exited(0, 11)});
  process = run.next_process();
  ASSERT_TRUE(process);
  EXPECT_EQ(process->names, (std::vector<std::string>{"f::c", "f::d"}));
  EXPECT_EQ(verdicts(run), "f::a passed, f::b crashed, f::c not run, f::d not run");
}

TEST(run, a_discovered_test_that_reports_no_result_counts_as_failed) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  run.add_file(file("f"));
  const auto process = run.next_process();
  run.handle({ProcessEvent::Type::kTestsCollected, process->id, {}, {}, {"f::a"}});
  run.handle({ProcessEvent::Type::kFileComplete, process->id, {}});
  EXPECT_EQ(verdicts(run), "f::a failed");
}

TEST(run, a_crash_while_importing_a_test_file_marks_the_file_as_crashed) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  run.add_file(file("f"));
  const auto process = run.next_process();
  run.handle({ProcessEvent::Type::kProcessStarted, process->id, {}});
  run.handle({ProcessEvent::Type::kProcessExited, process->id, {}, {}, {}, {}, exited(0, 11)});
  EXPECT_EQ(verdicts(run), "f crashed");
  EXPECT_TRUE(run.is_finished());
}

TEST(run, a_ready_worker_gets_the_next_test_file_before_it_reports_its_last_result) {
  runner::LocalRun run({1, 0, 0, {}}, {});
  run.add_file(file("f"));
  run.add_file(file("g"));
  const auto first = run.next_process();
  EXPECT_FALSE(run.next_process());
  run.handle({ProcessEvent::Type::kReadyForFile, first->id, {}});
  const auto second = run.next_process();
  ASSERT_TRUE(second);
  EXPECT_EQ(second->slot, first->slot);
  run.handle({ProcessEvent::Type::kFileComplete, first->id, {}});
  run.handle({ProcessEvent::Type::kFileNotStarted, second->id, {}});
  EXPECT_EQ(run.next_process()->file, "g");  // its worker died before starting it
}

}  // namespace
}  // namespace quorate::runner
