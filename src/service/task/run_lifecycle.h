// SPDX-License-Identifier: Apache-2.0
// RunLifecycle: handles the commands that create, change, retry, cancel and drop a run, and the
// follow-up work after each change.
//
// Long operations, such as cancelling or erasing a run, are incremental: one command handles at
// most kTasksPerCommandMax tasks. If work is left, the run sets a timer, which makes the leader
// propose another command. In the meantime, tasks that await cancellation are not given to workers.
#pragma once

#include <algorithm>
#include <cstdint>

#include "service/task/scheduler_index.h"
#include "service/task/task_lifecycle.h"
#include "service/task/verbs.h"
#include "state/deadline_queue.h"
#include "state/table.h"

namespace quorate::service::task {

class RunLifecycle {
 public:
  RunLifecycle(Table& table, DeadlineQueue& timers, SchedulerIndex& scheduler, TaskLifecycle& tasks)
      : table_(table), timers_(timers), scheduler_(scheduler), tasks_(tasks) {}

  // Large runs are cancelled or erased over several commands, to keep each command short. Sets how
  // many tasks the next command may cancel or erase. Called before each command.
  void reset_step_budget(uint64_t steps = limits::kTasksPerCommandMax) { steps_left_ = steps; }
  void charge_steps(uint64_t steps) { steps_left_ -= std::min(steps_left_, steps); }
  Answer run(const Submit& command, const ApplyContext& context);
  Answer run(const Configure& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Rerun& command, const ApplyContext& context);
  Answer run(const Drop& command, const ApplyContext& context);
  // Does the follow-up work for a run: cancels tasks that cannot run any more, ends the run if all
  // tasks are done, and updates its timers. It must be called after each change to the run. If the
  // run was dropped, this may delete the Run object.
  void advance_run(Run& run, const ApplyContext& context);
  // Handles the expired timer of a run. An idle run is sealed (closed to new tasks), a run over its
  // time limit is stopped, and an ended run is dropped, which may delete the Run object.
  void on_deadline(Run& run, const ApplyContext& context);
  // Schedules the timers of all runs, and sums them up, after a snapshot has been restored.
  void end_restore();

  [[nodiscard]] bool has_steps_left() const { return steps_left_ > 0; }

 private:
  // At the limit of runs, this drops the run that ended first.
  [[nodiscard]] Result<Run*> find_or_create_run(std::string_view pool, std::string_view name,
                                                const ApplyContext& context);
  Answer add_tasks(const Submit& command, const ApplyContext& context);
  // Seals and renames the rolling run. Its unfinished tasks continue.
  void rotate_rolling_run(Run& run, const ApplyContext& context);
  void configure(Run& run, const SettingsUpdate& update);
  [[nodiscard]] Status check_tasks(const Run* run, const Submit& command, uint64_t first_position,
                                   size_t duplicate_count) const;
  [[nodiscard]] Status check_shared_data_fits(const Run* run, const SettingsUpdate& update) const;
  // Returns the definition of a task, so that it can be run again. Fails if the task has not ended,
  // or if its dependencies are not satisfied.
  [[nodiscard]] Result<Submit::Task> task_to_retry(const Run& run, TaskNumber number) const;
  void drop(Run& run, const ApplyContext& context);
  // Erases the tasks of a dropped run, up to the limit per command that reset_step_budget() has
  // set. Returns true if all tasks are gone and the Run object has been deleted.
  [[nodiscard]] bool purge(Run& run);
  void update_timers(Run& run);

  Table& table_;
  DeadlineQueue& timers_;
  SchedulerIndex& scheduler_;
  TaskLifecycle& tasks_;
  uint64_t steps_left_ = 0;
};

}  // namespace quorate::service::task
