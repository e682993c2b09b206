// SPDX-License-Identifier: Apache-2.0
// RemoteRunTracker: the client's view of a run that a cluster executes.
//
// The cluster schedules the tasks and reports their state changes, from which the tracker derives
// the result of each test. Most tasks are a single test. If a task contains several tests, the
// worker supplies their individual results.
//
// The cluster leases short tasks in batches. The tasks of a batch have the same lease token and run
// sequentially, so they share a row in the timeline of the HTML report.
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

// The 1-based position of a task in its run.
using TaskPosition = uint32_t;

// Workers get short tasks in batches that share a lease token. Returns the ID of the batch that an
// attempt belongs to. An attempt ID has the form RUN-TASK-TOKEN, and the batch ID is RUN-TOKEN:
// "3-17-4711" belongs to the batch "3-4711".
[[nodiscard]] std::string batch_id_of(const std::string& attempt);

// The latest state of a task.
struct TaskUpdate {
  enum class State : uint8_t { kWaiting, kRunning, kEnded };
  TaskPosition task = 0;
  std::string name = {};
  State state = State::kWaiting;
  std::string worker = {};      // worker of the latest attempt
  std::string attempt_id = {};  // latest attempt ID: "RUN-TASK-TOKEN"
  // The final result, once the task has ended. A cancelled task has none.
  std::optional<AttemptReport> report = {};
  uint64_t output_size = 0;  // bytes written by the latest attempt
  bool is_flaky = false;     // it failed before it succeeded
  // Earlier failed attempts. Their start times are relative to the latest attempt, and so negative.
  std::vector<Attempt> failures = {};
  std::vector<TestResultRecord> records = {};  // individual results of a task with several tests
  bool has_records = false;                    // `records` is valid, even if empty
};

class RemoteRunTracker final : public RunProgressView {
 public:
  RemoteRunTracker() : ledger_(UINT32_MAX) {}

  // Registers the next task of the run and returns its position. Tasks must be added in the order
  // in which they are submitted. If `tests` is empty, the worker discovers the tests of `file`.
  TaskPosition add_task(const std::vector<std::string>& tests, Duration expected,
                        std::string file = {});
  // Registers a task that repeats pytest tests which already have results, because their process
  // ended without confirming that fixture teardown succeeded. The task adds a result to the report
  // only if it fails.
  TaskPosition add_rerun();
  // Adds a test that no worker has to run, because its result is known already, for example because
  // planning has rejected it.
  void add_result(const std::string& name, AttemptReport report);
  // Records that pytest has collected `done` of `files` test files. Until it has collected all of
  // them, the total number of tests is unknown.
  void set_files(size_t files, size_t done) {
    file_count_ = files;
    files_done_ = done;
  }

  // Call this after the run was stopped early. pytest finds tests file by file during the run, so
  // this adds a "not run" record for each file whose tests are still unknown. `unsubmitted_files`
  // are the files for which no task was submitted.
  void record_not_run(const std::vector<std::string>& unsubmitted_files);

  void record_progress(const std::vector<TaskUpdate>& updates, Instant now);
  // Updates the list of workers. Returns the workers that have disappeared while they had tests of
  // this run, each with the number of those tests.
  std::vector<std::pair<std::string, size_t>> update_workers(std::vector<WorkerState> workers,
                                                             Instant now);
  [[nodiscard]] std::vector<RecordId> drain_updates() { return ledger_.drain_updates(); }

  [[nodiscard]] bool has_unfinished_tasks() const { return ended_count_ < tasks_.size(); }
  [[nodiscard]] const TestLedger& ledger() const override { return ledger_; }
  [[nodiscard]] bool is_complete() const override {
    return files_done_ == file_count_ && ended_count_ == tasks_.size() &&
           ledger_.done_count() == ledger_.records().size();
  }
  [[nodiscard]] uint32_t slots() const override;
  [[nodiscard]] std::vector<RunningTest> running() const override;
  [[nodiscard]] std::vector<WorkerState> workers() const override { return workers_; }
  [[nodiscard]] size_t planned_tests() const override {
    if (files_done_ != file_count_ || has_suites()) {
      return 0;
    }
    return ledger_.records().size();
  }
  [[nodiscard]] size_t file_count() const override {
    return has_suites() ? tasks_.size() : file_count_;
  }
  [[nodiscard]] bool has_suites() const override { return file_count_ == 0 && has_unknown_tests_; }
  [[nodiscard]] size_t files_done() const override {
    return has_suites() ? ended_count_ : files_done_;
  }
  [[nodiscard]] Duration expected_duration() const override;
  [[nodiscard]] Duration expected_remaining(Instant now) const override;

 private:
  struct Task {
    std::vector<RecordId> tests;
    Duration expected_duration;
    std::string file;  // the file or suite whose tests are not known yet; else empty
    bool has_ended = false;
    std::string batch_id = {};  // its key in batches_; empty while it is not running
    bool is_rerun = false;
  };
  // Tasks that one worker runs one after the other.
  struct WorkerBatch {
    std::string worker;
    uint32_t slot = 0;
    Instant test_started_at;  // start time of the test that is running now
    std::set<TaskPosition> tasks;
  };

  void attach_to_batch(Task& task, const TaskUpdate& update, Instant at);
  void detach_from_batch(Task& task, TaskPosition position);
  void finish_task(Task& task, const TaskUpdate& update, Instant now);
  void end_rerun(const TaskUpdate& update);
  void record_results(const Task& task, const TaskUpdate& update, const WorkerBatch& batch);
  [[nodiscard]] std::vector<RecordId> match_records(const Task& task,
                                                    const std::vector<TestResultRecord>& records);
  [[nodiscard]] RecordId find_or_add_record(const std::string& name);
  [[nodiscard]] uint32_t find_free_slot(const std::string& worker) const;

  TestLedger ledger_;
  std::vector<Task> tasks_;  // indexed by position - 1
  size_t ended_count_ = 0;
  std::map<std::string, WorkerBatch> batches_;  // by batch_id_of(); only batches with running tasks
  std::map<std::string, RecordId> records_by_name_;  // records by test name
  std::vector<WorkerState> workers_;                 // sorted by name
  // For each worker, the number of unfinished tasks that the cluster has reassigned since the last
  // update_workers(). The message about a lost worker must count these tasks too, because the
  // reassignments may be reported before the loss of the worker.
  std::map<std::string, size_t> reassigned_counts_;
  size_t file_count_ = 0;
  size_t files_done_ = 0;
  Duration expected_duration_;
  Duration expected_remaining_;  // for the tasks that have not ended
  size_t tasks_without_estimate_ = 0;
  bool has_unknown_tests_ = false;
};

}  // namespace quorate::runner
