// SPDX-License-Identifier: Apache-2.0
// LocalRun: all tests of one local `quorate test` invocation, from the plan to the final verdicts.
//
// It is a state machine without I/O: next_process() returns the next process to start, and handle()
// receives its events. The rules are:
//
//   1. A test passes only if a report says so. If a process exits with code 0 without reporting
//      a test, that test has failed.
//   2. If a process with several tests crashes, only the test that was running is blamed. The
//      others run again.
//   3. CTest runs each test in its own process. If a CTest test fails in a shared process, the
//      failure is discarded and the test runs again alone, as CTest would run it.
//   4. A retry runs alone. If its process does not find the test, the earlier failure stands.
//   5. A suite (a command such as `go test`) is retried as a whole, and its last run counts. A
//      retry therefore cannot hide a failed suite-wide check, such as a coverage threshold.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/runner/plan/ledger.h"
#include "programs/runner/plan/process.h"
#include "programs/runner/plan/test_scheduler.h"

namespace quorate::runner {

// A pytest file, or some of its tests.
struct FileShard {
  std::string file;
  std::vector<std::string> names;  // empty: all
  bool excludes_names = false;     // run all tests except `names`
  Duration expected_duration;      // zero: unknown
  size_t test_count = 0;           // number of tests in the history; zero: unknown
  std::vector<std::string> locks;  // files with the same lock never run at the same time
};

struct RunOptions {
  uint32_t slots = 1;
  uint32_t retries = 0;
  size_t failures_max = 0;    // stop after this many failures; zero: never
  LaunchSpec pytest_command;  // the command that starts a pytest worker
  bool keeps_output = false;  // keep the output of passed tests too
  FamilySplitting family_splitting = FamilySplitting::kSplitAcrossProcesses;
};

class LocalRun final : public RunProgressView {
 public:
  LocalRun(RunOptions options, ResourcePool resources);

  // add_program() registers the GoogleTest executable that runs the tests whose TestSpec::family
  // equals `family`. add_test() adds a test to the plan. Tests are numbered in the order of the
  // calls.
  void add_program(const std::string& family, LaunchSpec program);
  void add_test(TestSpec test);
  // Adds a pytest file. Files may also be added after the run has started.
  void add_file(FileShard shard);
  // Reruns pytest tests whose process was lost before its session ended, so that their results are
  // unconfirmed. A result changes only if the rerun fails.
  void rerun_tests(const std::vector<std::string>& names);
  // Set this while pytest is still looking for test files. It keeps is_finished() from reporting
  // the end of the run just because there is nothing to do yet.
  void expect_files(bool expects) { expects_files_ = expects; }
  // Adds a result that belongs to no planned test, such as a directory that pytest cannot collect.
  void add_result(const std::string& name, AttemptReport report);
  // Fails if the tests have a dependency cycle.
  [[nodiscard]] Status begin();

  // Returns nullopt if no process can start now.
  [[nodiscard]] std::optional<TestProcessSpec> next_process();
  void handle(const ProcessEvent& event);
  // Starts no more processes.
  void stop() { is_stopped_ = true; }
  // Like stop(), but the caller is also killing the running tests, so their failures are ignored.
  void interrupt() { is_stopped_ = is_interrupted_ = true; }

  [[nodiscard]] bool is_finished() const {
    return processes_.empty() &&
           (is_stopped_ || (scheduler_.waiting_count() == 0 && !expects_files_));
  }
  [[nodiscard]] bool is_stopped() const { return is_stopped_; }
  [[nodiscard]] bool is_complete() const override {
    return processes_.empty() && scheduler_.waiting_count() == 0;
  }
  [[nodiscard]] uint32_t slots() const override { return scheduler_.slots(); }
  [[nodiscard]] size_t failures_max() const { return options_.failures_max; }
  [[nodiscard]] bool has_retries() const { return options_.retries > 0; }
  [[nodiscard]] std::vector<RecordId> drain_updates() { return ledger_.drain_updates(); }
  [[nodiscard]] const TestLedger& ledger() const override { return ledger_; }
  [[nodiscard]] std::vector<RunningTest> running() const override;
  // Returns the expected number of tests, or zero if it is unknown. It is unknown if the run
  // includes a suite (a command such as `go test`), or a pytest file that has never run before.
  [[nodiscard]] size_t planned_tests() const override;
  [[nodiscard]] size_t file_count() const override { return file_count_; }
  [[nodiscard]] bool has_suites() const override { return has_suites_; }
  [[nodiscard]] size_t files_done() const override { return files_done_; }
  [[nodiscard]] Duration expected_duration() const override;
  [[nodiscard]] Duration expected_remaining(Instant now) const override;

  // Call this after the run was stopped early. It adds "not run" records for the pytest files and
  // suites that did not run, so that they appear in the report.
  void record_not_run();

  // Returns the IDs of exited processes whose background children are no longer needed, such as a
  // server that a fixture started. The caller kills those children with
  // ProcessPool::kill_descendants().
  [[nodiscard]] std::vector<uint32_t> drain_released_processes() {
    return std::exchange(released_processes_, {});
  }

 private:
  // A scheduled test and its progress.
  struct TestState {
    TestSpec test;
    // The test's record in the ledger. Unused for a suite or a pytest file, which has many records.
    RecordId record = 0;
    FileShard shard;  // only for a suite or a file
    bool is_finished = false;
    bool is_rerun = false;  // this entry runs some tests of a pytest file again
    // True if the test's process has died once from an unexplained SIGKILL. The signal may have
    // come from outside, such as the OOM killer, so the test runs once more before it counts as
    // failed.
    bool was_killed = false;
    uint32_t pending_dependents = 0;  // number of unfinished tests that depend on this test
    uint32_t process_id = 0;          // ID of the test's latest process; zero: none yet
    uint32_t retries = 0;             // retries of a suite so far
    // For a suite that is being retried: the records of the tests that failed in earlier runs.
    std::map<std::string, RecordId> earlier_failures;
  };
  // A running process and what it has reported so far.
  struct ProcessState {
    TestProcessSpec process;
    // The ledger records of the process's tests, in execution order. Normally records[i] belongs to
    // process.tests[i]. A pytest file, however, is one element of process.tests with many records.
    std::vector<RecordId> records;
    std::map<std::string, RecordId, std::less<>> records_by_name;
    std::map<RecordId, AttemptReport> reports;
    std::optional<RecordId> current_record;
    Instant started_at;
    Instant current_started_at;
    Duration expected_duration;
    bool holds_slot = true;
    // The results of a suite, held back until it is certain that the suite will not be retried.
    std::vector<std::pair<std::string, Attempt>> results;
    bool has_failure = false;
  };

  void schedule_test(TestState entry);
  [[nodiscard]] uint32_t find_free_slot() const;
  [[nodiscard]] ProcessState make_process_state(TestProcessSpec spec);
  void register_collected_tests(ProcessState& state, const std::vector<std::string>& names);
  void handle_result(ProcessState& state, const ProcessEvent& event);
  void stop_if_failure_limit_reached();

  // handle() calls one of these four functions when a process ends, depending on
  // TestProcessSpec::kind.
  void on_command_exit(const ProcessState& state, const ProcessEvent& event);
  void on_gtest_exit(const ProcessState& state, const ProcessEvent& event);
  void on_file_end(ProcessState& state, const ProcessEvent& event);
  void on_suite_exit(ProcessState& state, const ProcessEvent& event);
  void handle_gtest_crash(const ProcessState& state, const ProcessEvent& event);
  void handle_pytest_crash(ProcessState& state, const ProcessEvent& event);
  void finalize_missing_tests(const ProcessState& state, Instant now);

  void handle_suite_result(ProcessState& state, const std::string& name, const ProcessEvent& event);
  void record_suite_results(ProcessState& state);
  void rerun_file_tests(TestId test, std::vector<std::string> names, bool was_killed);
  [[nodiscard]] bool should_rerun(const ProcessState& state, TestId id, const ProcessEvent& event);
  void record_test_attempt(const ProcessState& state, TestId id, AttemptReport report, Instant now);
  void record_pytest_attempt(const ProcessState& state, RecordId record_id, AttemptReport report,
                             Instant now);
  void finish(TestId id, bool succeeded);
  void finish_without_running(TestId id, AttemptReport report);

  const RunOptions options_;
  TestScheduler scheduler_;
  TestLedger ledger_;
  std::map<std::string, LaunchSpec> programs_;
  std::vector<TestState> tests_;                                 // by TestId
  std::map<std::string, RecordId, std::less<>> pytest_records_;  // records of pytest tests, by name
  // Maps the name of a pytest test to the entry in tests_ (a file or part of a file) that ran it.
  std::map<std::string, TestId> entry_by_test_name_;
  std::map<uint32_t, ProcessState> processes_;
  std::vector<uint32_t> released_processes_;
  uint32_t last_process_id_ = 0;
  size_t file_count_ = 0;
  size_t files_done_ = 0;
  size_t planned_pytest_tests_ = 0;
  bool has_unknown_test_count_ = false;
  bool has_suites_ = false;
  Duration expected_duration_;
  size_t tests_without_estimate_ = 0;
  bool is_stopped_ = false;
  bool is_interrupted_ = false;
  bool expects_files_ = false;
};

}  // namespace quorate::runner
