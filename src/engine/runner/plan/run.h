// SPDX-License-Identifier: Apache-2.0
// Run: all tests of one call of `quorate test`, from the plan to the final verdicts.
//
// A state machine without input and output: take() names the next work, handle() takes in what
// happened to it. The rules that matter:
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

#include "engine/runner/plan/ledger.h"
#include "engine/runner/plan/progress.h"
#include "engine/runner/plan/schedule.h"
#include "engine/runner/plan/work.h"

namespace quorate::runner {

// The data of a test that is known before it runs.
struct Test {
  std::string name;
  Item item;              // item.family names the program that can run several tests in one process
  Command command;        // how it runs alone; without words: through the program of its family
  std::string case_name;  // its name within that program
  std::string refusal;    // why it cannot run: it has failed, or is skipped if is_disabled
  bool is_disabled = false;
  std::vector<ItemId> cleans_up;  // setup tests of the fixtures that this test cleans up
};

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
};

class Run final : public Progress {
 public:
  Run(RunOptions options, Resources resources);

  // The plan. `program` runs the tests of a family; the n-th call of add_test makes item n.
  void add_program(const std::string& family, Command program);
  void add_test(Test test);
  // A file for pytest. Files may also be added while the run goes on.
  void add_file(FilePart part);
  // Runs tests of pytest again that have their results. Only a failure changes these.
  void repeat_tests(const std::vector<std::string>& names);
  // While tests are still being looked for, the run is not over.
  void expect_files(bool expects) { expects_files_ = expects; }
  // A result that belongs to no item: of a folder that pytest could not read, for example.
  void add_result(const std::string& name, Report report);
  // Fails if tests wait for each other in a circle.
  [[nodiscard]] Status begin();

  // Nothing if no work can start now.
  [[nodiscard]] std::optional<Work> take();
  void handle(const Event& event);
  // No new work.
  void stop() { is_stopped_ = true; }
  // The running tests are being ended too: their failures do not count.
  void interrupt() { is_stopped_ = is_interrupted_ = true; }

  [[nodiscard]] bool is_over() const {
    return works_.empty() && (is_stopped_ || (schedule_.waiting() == 0 && !expects_files_));
  }
  [[nodiscard]] bool is_stopped() const { return is_stopped_; }
  [[nodiscard]] bool is_complete() const override {
    return works_.empty() && schedule_.waiting() == 0;
  }
  [[nodiscard]] uint32_t slots() const override { return schedule_.slots(); }
  [[nodiscard]] size_t failures_max() const { return options_.failures_max; }
  [[nodiscard]] bool has_retries() const { return options_.retries > 0; }
  [[nodiscard]] std::vector<TestId> take_news() { return ledger_.take_news(); }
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

  // Returns the works whose left-over processes no test needs any more.
  [[nodiscard]] std::vector<uint32_t> take_released() { return std::exchange(released_, {}); }

 private:
  // An item of the schedule: one test, a suite, or a file with the tests that pytest finds in it.
  struct Unit {
    Test test;
    TestId id = 0;  // not of a file
    FilePart part;  // not of a test with its own item
    bool is_over = false;
    bool is_repeated = false;  // these tests of a file ran before, or should have
    bool was_killed = false;   // by SIGKILL, perhaps from outside: it gets a second chance
    uint32_t followers = 0;    // items that come after it and have not ended
    uint32_t work = 0;         // the last one; zero: none yet
    uint32_t retries = 0;      // of a suite, so far
    std::map<std::string, TestId> failed_before;  // in those runs of the suite
  };
  // Work that runs, with the tests that it consists of.
  struct Active {
    Work work;
    std::vector<ItemId> items;
    std::vector<TestId> tests;  // in the order in which they run; of items[i], except in a file
    std::map<std::string, TestId, std::less<>> by_name;
    std::map<TestId, Report> reports;
    std::optional<TestId> current;
    Instant began;
    Instant current_began;
    Duration expected;
    bool holds_slot = true;
    // The results of a suite wait here while it may have to run again.
    std::vector<std::pair<std::string, Attempt>> results;
    bool has_failure = false;
  };

  void add_unit(Unit unit);
  [[nodiscard]] uint32_t free_slot() const;
  [[nodiscard]] Active activate(const Batch& batch);
  void find_tests(Active& active, const std::vector<std::string>& names);
  void report(Active& active, const Event& event);
  void stop_after_failures();

  // One per kind of work, when its process has ended.
  void end_command(const Active& active, const Event& event);
  void end_program(const Active& active, const Event& event);
  void end_file(Active& active, const Event& event);
  void end_suite(Active& active, const Event& event);
  void lose_program_tests(const Active& active, const Event& event);
  void lose_file_tests(Active& active, const Event& event);
  void give_up_missing(const Active& active, Instant now);

  void report_in_suite(Active& active, const std::string& name, const Event& event);
  void close_in_suite(Active& active);
  void repeat_in_file(ItemId item, std::vector<std::string> names, bool was_killed);
  [[nodiscard]] bool deserves_another_run(const Active& active, ItemId id, const Event& event);
  void close_item(const Active& active, ItemId id, Report report, Instant now);
  void close_in_file(const Active& active, TestId test, Report report, Instant now);
  void finish(ItemId id, bool succeeded);
  void refuse(ItemId id, Report report);

  const RunOptions options_;
  Schedule schedule_;
  Ledger ledger_;
  std::map<std::string, Command> programs_;
  std::vector<Unit> units_;                              // by item
  std::map<std::string, TestId, std::less<>> in_files_;  // tests of pytest by name
  std::map<std::string, ItemId> ran_in_;                 // the items of those that have a result
  std::map<uint32_t, Active> works_;
  std::vector<uint32_t> released_;
  uint32_t last_work_ = 0;
  size_t files_ = 0;
  size_t files_done_ = 0;
  size_t planned_in_files_ = 0;
  bool has_new_files_ = false;
  bool has_suites_ = false;
  Duration expected_;
  size_t items_without_time_ = 0;
  bool is_stopped_ = false;
  bool is_interrupted_ = false;
  bool expects_files_ = false;
};

}  // namespace quorate::runner
