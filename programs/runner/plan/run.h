// SPDX-License-Identifier: Apache-2.0
// Run: all tests of one call of `quorate test`, from the plan to the final verdicts.
//
// A state machine without input and output: next_process() names the next process, handle() takes
// in what happened to it. The rules that matter:
//   1. A test has passed only if there is a report that says so. A process that ends with code 0
//      and leaves tests without a report has failed.
//   2. If a process with several tests crashes, one test is to blame: the one that was running. The
//      others run again.
//   3. CTest runs each test in a process of its own. So the failure of a test from CTest that
//      shared a process does not count: the test runs again, as CTest would run it.
//   4. A retry runs alone. If its process does not have the test, the failure before it counts.
//   5. A suite is repeated as a whole, and its last run counts. So a retry cannot hide a failed
//      check of the tool, such as a threshold of coverage.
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
#include "programs/runner/plan/schedule.h"

namespace quorate::runner {

// A file of pytest, or some of its tests.
struct FilePart {
  std::string file;
  std::vector<std::string> names;  // empty: all
  bool without_names = false;      // all but these
  Duration expected;               // zero: unknown
  size_t tests = 0;                // as recorded; zero: unknown
  std::vector<std::string> locks;  // tests with the same lock never run at the same time
};

struct RunOptions {
  uint32_t slots = 1;
  uint32_t retries = 0;
  size_t failures_max = 0;    // stop after so many; zero: never
  Command pytest;             // how a pytest worker starts
  bool keeps_output = false;  // also of tests that succeed
  Families families = Families::kDivided;
};

class Run final : public Progress {
 public:
  Run(RunOptions options, Resources resources);

  // The plan. `program` runs the tests of a family; the n-th call of add_test has the TestId n.
  void add_program(const std::string& family, Command program);
  void add_test(Test test);
  // A file for pytest. Files may also be added while the run goes on.
  void add_file(FilePart part);
  // Runs tests of pytest again that have their results. Only a failure changes these.
  void repeat_tests(const std::vector<std::string>& names);
  // While tests are still being looked for, the run is not over.
  void expect_files(bool expects) { expects_files_ = expects; }
  // A result that belongs to no planned test: of a folder that pytest could not read, for example.
  void add_result(const std::string& name, Report report);
  // Fails if tests wait for each other in a circle.
  [[nodiscard]] Status begin();

  // Returns nothing if no process can start now.
  [[nodiscard]] std::optional<Process> next_process();
  void handle(const Event& event);
  // No further process starts.
  void stop() { is_stopped_ = true; }
  // The running tests are being ended too: their failures do not count.
  void interrupt() { is_stopped_ = is_interrupted_ = true; }

  [[nodiscard]] bool is_over() const {
    return processes_.empty() && (is_stopped_ || (schedule_.waiting() == 0 && !expects_files_));
  }
  [[nodiscard]] bool is_stopped() const { return is_stopped_; }
  [[nodiscard]] bool is_complete() const override {
    return processes_.empty() && schedule_.waiting() == 0;
  }
  [[nodiscard]] uint32_t slots() const override { return schedule_.slots(); }
  [[nodiscard]] size_t failures_max() const { return options_.failures_max; }
  [[nodiscard]] bool has_retries() const { return options_.retries > 0; }
  [[nodiscard]] std::vector<RecordId> drain_updates() { return ledger_.drain_updates(); }
  [[nodiscard]] const Ledger& ledger() const override { return ledger_; }
  [[nodiscard]] std::vector<Running> running() const override;
  // Zero if some files of pytest are new.
  [[nodiscard]] size_t planned() const override;
  [[nodiscard]] size_t files() const override { return files_; }
  [[nodiscard]] bool has_suites() const override { return has_suites_; }
  [[nodiscard]] size_t files_done() const override { return files_done_; }
  [[nodiscard]] Duration expected() const override;
  [[nodiscard]] Duration expected_left(Instant now) const override;

  // After the run was stopped: gives the files that were not imported a record, which says "not
  // run".
  void record_rest();

  // Returns the ended processes whose descendants no test needs any more.
  [[nodiscard]] std::vector<uint32_t> take_released() { return std::exchange(released_, {}); }

 private:
  // A test of the schedule, and what has happened to it so far.
  struct TestState {
    Test test;
    RecordId record = 0;  // unused for a suite or a file, which have many
    FilePart part;        // only of a suite or a file
    bool is_over = false;
    bool is_repeated = false;  // these tests of a file ran before, or should have
    bool was_killed = false;   // by SIGKILL, perhaps from outside: it gets a second chance
    uint32_t followers = 0;    // tests that come after it and have not ended
    uint32_t process = 0;      // the last one; zero: none yet
    uint32_t retries = 0;      // of a suite, so far
    std::map<std::string, RecordId> failed_before;  // in those runs of the suite
  };
  // A process that has not ended, and what it has reported so far.
  struct ProcessState {
    Process process;
    // In the order in which they run. Except in a file, records[i] is that of process.tests[i].
    std::vector<RecordId> records;
    std::map<std::string, RecordId, std::less<>> by_name;
    std::map<RecordId, Report> reports;
    std::optional<RecordId> current;
    Instant began;
    Instant current_began;
    Duration expected;
    bool holds_slot = true;
    // The results of a suite wait here while it may have to run again.
    std::vector<std::pair<std::string, Attempt>> results;
    bool has_failure = false;
  };

  void add_planned(TestState entry);
  [[nodiscard]] uint32_t free_slot() const;
  [[nodiscard]] ProcessState describe_process(Process chosen);
  void find_tests(ProcessState& state, const std::vector<std::string>& names);
  void report(ProcessState& state, const Event& event);
  void stop_after_failures();

  // One per kind of process, when it has ended.
  void end_command(const ProcessState& state, const Event& event);
  void end_program(const ProcessState& state, const Event& event);
  void end_file(ProcessState& state, const Event& event);
  void end_suite(ProcessState& state, const Event& event);
  void lose_program_tests(const ProcessState& state, const Event& event);
  void lose_file_tests(ProcessState& state, const Event& event);
  void give_up_missing(const ProcessState& state, Instant now);

  void report_in_suite(ProcessState& state, const std::string& name, const Event& event);
  void close_in_suite(ProcessState& state);
  void repeat_in_file(TestId test, std::vector<std::string> names, bool was_killed);
  [[nodiscard]] bool deserves_another_run(const ProcessState& state, TestId id, const Event& event);
  void close_test(const ProcessState& state, TestId id, Report report, Instant now);
  void close_in_file(const ProcessState& state, RecordId record_id, Report report, Instant now);
  void finish(TestId id, bool succeeded);
  void refuse(TestId id, Report report);

  const RunOptions options_;
  Schedule schedule_;
  Ledger ledger_;
  std::map<std::string, Command> programs_;
  std::vector<TestState> tests_;                           // by TestId
  std::map<std::string, RecordId, std::less<>> in_files_;  // tests of pytest by name
  std::map<std::string, TestId> ran_in_;                   // the files of those that have a result
  std::map<uint32_t, ProcessState> processes_;
  std::vector<uint32_t> released_;
  uint32_t last_process_ = 0;
  size_t files_ = 0;
  size_t files_done_ = 0;
  size_t planned_in_files_ = 0;
  bool has_new_files_ = false;
  bool has_suites_ = false;
  Duration expected_;
  size_t tests_without_time_ = 0;
  bool is_stopped_ = false;
  bool is_interrupted_ = false;
  bool expects_files_ = false;
};

}  // namespace quorate::runner
