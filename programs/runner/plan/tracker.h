// SPDX-License-Identifier: Apache-2.0
// Tracker: the tests of a run that a cluster executes, as its client sees them.
//
// The cluster decides what runs where. It tells the client what happened to each task, and the
// tracker turns this into attempts and verdicts of tests. Most tasks are one test; a task may also
// consist of several tests, which only the worker tells apart.
//
// The cluster leases short tasks in batches. All tasks of a batch have the same token and run one
// after the other, so they share a slot in the timeline.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

// The position of a task in its run, from 1 on.
using TaskPosition = uint32_t;

// "3-17-4711" belongs to the batch "3-4711": the run and the token identify it.
[[nodiscard]] std::string batch_of(const std::string& attempt);

// The newest state of a task.
struct TaskUpdate {
  enum class State : uint8_t { kWaiting, kRunning, kEnded };
  TaskPosition task = 0;
  std::string name = {};
  State state = State::kWaiting;
  std::string worker = {};   // of the newest attempt
  std::string attempt = {};  // the newest one: "3-17-4711"; its last part is the token
  // The result that counts, once the task has ended. A cancelled task has none.
  std::optional<Report> report = {};
  uint64_t output_size = 0;  // of the newest attempt, in bytes
  bool is_flaky = false;     // it failed before it succeeded
  // Earlier attempts, which do not count. They began before Instant(), which stands for the begin
  // of the newest one.
  std::vector<Attempt> failures = {};
  std::vector<Record> records = {};  // of a task with several tests
  bool has_records = false;          // they are known, even if there are none
};

class Tracker final : public Progress {
 public:
  Tracker() : ledger_(UINT32_MAX) {}

  // The n-th call describes task n of the run. Without a test, the worker names the tests of
  // `file`.
  TaskPosition add_task(const std::vector<std::string>& tests, Duration expected,
                        std::string file = {});
  // Like add_task(), for tests that have their results. Only a failure of this task counts.
  TaskPosition add_repetition();
  // Adds a test that no worker has to run, because its result is known already.
  void add_result(const std::string& name, Report report);
  // While tests are still being looked for, their number is unknown.
  void set_files(size_t files, size_t done) {
    files_ = files;
    files_done_ = done;
  }

  // For a run that was stopped: files whose tests are not known are in the ledger as tests that did
  // not run. `unlisted`: files that are not in any task.
  void record_rest(const std::vector<std::string>& unlisted);

  void record_progress(const std::vector<TaskUpdate>& updates, Instant now);
  // Updates the list of the cluster's workers. Returns the missing ones that had tests of this run,
  // and the number of these tests.
  std::vector<std::pair<std::string, size_t>> take_workers(std::vector<WorkerState> workers,
                                                           Instant now);
  [[nodiscard]] std::vector<RecordId> drain_updates() { return ledger_.drain_updates(); }

  [[nodiscard]] bool has_open_tasks() const { return ended_ < tasks_.size(); }
  [[nodiscard]] const Ledger& ledger() const override { return ledger_; }
  [[nodiscard]] bool is_complete() const override {
    return files_done_ == files_ && ended_ == tasks_.size() &&
           ledger_.done() == ledger_.records().size();
  }
  [[nodiscard]] uint32_t slots() const override;
  [[nodiscard]] std::vector<Running> running() const override;
  [[nodiscard]] std::vector<WorkerState> workers() const override { return workers_; }
  [[nodiscard]] size_t planned() const override {
    return files_done_ == files_ && !has_suites() ? ledger_.records().size() : 0;
  }
  [[nodiscard]] size_t files() const override { return has_suites() ? tasks_.size() : files_; }
  [[nodiscard]] bool has_suites() const override { return files_ == 0 && has_unknown_tests_; }
  [[nodiscard]] size_t files_done() const override { return has_suites() ? ended_ : files_done_; }
  [[nodiscard]] Duration expected() const override;
  [[nodiscard]] Duration expected_left(Instant now) const override;

 private:
  struct Task {
    std::vector<RecordId> tests;
    Duration expected;
    std::string file;  // empty if the tests are known
    bool has_ended = false;
    std::string token = {};  // of the batch in which it runs; empty: it waits
    bool is_repetition = false;
  };
  // Tasks that one worker runs one after the other.
  struct Batch {
    std::string worker;
    uint32_t slot = 0;
    Instant next;  // when the next test began
    std::set<TaskPosition> tasks;
  };

  void begin(Task& task, const TaskUpdate& update, Instant at);
  void stop(Task& task, TaskPosition position);
  void end(Task& task, const TaskUpdate& update, Instant now);
  void end_repetition(const TaskUpdate& update);
  void close_records(const Task& task, const TaskUpdate& update, const Batch& batch);
  [[nodiscard]] std::vector<RecordId> match(const Task& task, const std::vector<Record>& records);
  [[nodiscard]] RecordId test_named(const std::string& name);
  [[nodiscard]] uint32_t free_slot(const std::string& worker) const;

  Ledger ledger_;
  std::vector<Task> tasks_;  // by position, from 1 on
  size_t ended_ = 0;
  std::map<std::string, Batch> batches_;   // by token; only those with running tasks
  std::map<std::string, RecordId> names_;  // of tests that the worker named
  std::vector<WorkerState> workers_;       // by name
  // Tests that a worker began and did not end, since the last list of workers. If it was lost, they
  // may run elsewhere before the list shows that.
  std::map<std::string, size_t> left_;
  size_t files_ = 0;
  size_t files_done_ = 0;
  Duration expected_;
  Duration expected_left_;  // of tasks that have not ended
  size_t tasks_without_time_ = 0;
  bool has_unknown_tests_ = false;
};

}  // namespace quorate::runner
