// SPDX-License-Identifier: Apache-2.0
// TaskLifecycle: the life cycle of a single task, from submission through its attempts to its
// verdict. Only this class writes task records. It keeps the in-memory indexes (SchedulerIndex) and
// the timers consistent with those records. After a change, the caller must call
// RunLifecycle::advance_run(), or at least mark the run as dirty with SchedulerIndex::mark_dirty().
// Invariants:
//
//   1. Only the result of a task's newest attempt counts, and only once. The attempts of a task
//      have distinct tokens.
//   2. A running task has a worker, on which its resources and locks are reserved.
//   3. A task starts only after all its dependencies have ended. It ends without running if a
//      dependency in `after_success` has not succeeded.
#pragma once

#include <cstdint>
#include <string_view>

#include "service/task/scheduler_index.h"
#include "service/task/suite_history.h"
#include "service/task/verbs.h"
#include "state/deadline_queue.h"
#include "state/table.h"

namespace quorate::service::task {

class TaskLifecycle {
 public:
  // The cost of moving a small task to another state, besides its records (see
  // AnyMachine::steps()).
  static constexpr uint64_t kChangeSteps = 24;

  TaskLifecycle(Table& table, DeadlineQueue& timers, SchedulerIndex& scheduler,
                SuiteHistory& suites)
      : table_(table), timers_(timers), scheduler_(scheduler), suites_(suites) {}

  // REQUIRES: `number` is the next position in the run.
  void add(Run& run, TaskNumber number, const Submit::Task& spec, const ApplyContext& context);
  // Erases all records of a task that has ended.
  void erase(Run& run, TaskNumber number);
  // REQUIRES: the task is waiting, and the worker has the resources for it.
  void lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
             const ApplyContext& context);
  // REQUIRES: the run has the task.
  [[nodiscard]] ResultDisposition report(Run& run, const TaskResult& result,
                                         const ApplyContext& context);
  // Puts the task back as if it had not been leased. Returns false if the attempt is not running.
  [[nodiscard]] bool undo_lease(const AttemptId& attempt, const ApplyContext& context);
  // Ends the attempt of a running task whose worker is lost.
  void record_worker_lost(Run& run, TaskNumber number, const ApplyContext& context);
  // Resumes an attempt whose worker was considered lost but has come back. Returns false if that is
  // no longer possible, for example because another attempt has begun.
  [[nodiscard]] bool resume(Run& run, const AttemptId& attempt, const Worker& worker,
                            const ApplyContext& context);
  // Ends a task without a result, for example because it was cancelled. Returns the cost of doing
  // so, which grows with the number of dependencies. The caller must charge this cost to the
  // current command's work limit (RunLifecycle::charge_steps()).
  [[nodiscard]] uint64_t abort_task(Run& run, TaskNumber number, Verdict verdict,
                                    const ApplyContext& context);
  // A cancelled or timed-out attempt keeps its resources and locks until its process has exited.
  // Releases them. Returns false if the attempt is not in that state (Run::stopping).
  [[nodiscard]] bool end_stopping(Run& run, const AttemptId& attempt);
  // Called when a task's timer fires. A task in backoff becomes ready to run again. For a running
  // task, the current attempt is recorded as timed out.
  void on_timer(Run& run, TaskNumber number, const ApplyContext& context);
  // Restores a kTask record from a snapshot. Returns false if it is malformed.
  [[nodiscard]] bool restore(const ParsedTableKey& parsed_key, std::string_view record);

 private:
  // The next four methods update only the in-memory indexes. They do not change the table, so views
  // into the table stay valid.
  void add_to_indexes(Run& run, const Task& task);
  void remove_from_indexes(Run& run, const Task& task);
  void enqueue_or_block(Run& run, const Task& task, RequirementClass& requirement_class);
  void update_dependents(Run& run, TaskNumber ended, bool is_success);

  void set_status(Run& run, const Task& task, const TaskStatus& next);
  // Marks the task's newest attempt as cancelled while its process may still be running. The
  // attempt keeps its resources and locks until end_stopping().
  void begin_stopping(Run& run, TaskNumber number);
  // If `is_final` is set, a failure is not retried.
  ResultDisposition record_result(Run& run, const Task& task, const AttemptRecord& result,
                                  const ApplyContext& context, bool is_final = false);
  void archive_last_attempt(const Run& run, TaskNumber number, const TaskStatus& task_status);
  [[nodiscard]] std::string_view text_if_fits(std::string_view text) const;
  [[nodiscard]] bool restore_stopping(Run& run, TaskNumber number, const AttemptRecord& attempt);

  Table& table_;
  DeadlineQueue& timers_;
  SchedulerIndex& scheduler_;
  SuiteHistory& suites_;
};

}  // namespace quorate::service::task
