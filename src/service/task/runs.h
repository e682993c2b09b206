// SPDX-License-Identifier: Apache-2.0
// Runs: handles the commands that create, change, retry, cancel and drop a run, and the follow-up
// work after each change.
//
// Long operations, such as cancelling or erasing a run, are incremental: each command has a budget
// of kTaskStepMax steps. A run with work left is in Due, and none of its affected tasks is leased
// in the meantime.
#pragma once

#include <algorithm>
#include <cstdint>

#include "service/task/book.h"
#include "service/task/tasks.h"
#include "service/task/verbs.h"
#include "state/due.h"
#include "state/table.h"

namespace quorate::service::task {

class Runs {
 public:
  Runs(Table& table, Due& due, Book& book, Tasks& tasks)
      : table_(table), due_(due), book_(book), tasks_(tasks) {}

  // Resets the budget of steps at the start of a command.
  void begin(uint64_t steps = limits::kTaskStepMax) { steps_left_ = steps; }
  void spend(uint64_t steps) { steps_left_ -= std::min(steps_left_, steps); }
  Answer run(const Submit& command, const ApplyContext& context);
  Answer run(const Configure& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Rerun& command, const ApplyContext& context);
  Answer run(const Drop& command, const ApplyContext& context);
  // Does the pending work of a run, and must be called after each change of it. May delete a
  // dropped run.
  void work(Run& run, const ApplyContext& context);
  // Handles the deadline of a run by sealing, stopping or dropping it. May delete the run.
  void pass_deadline(Run& run, const ApplyContext& context);
  // Adds the timers of all runs to Due after a restore.
  void schedule_all();

  [[nodiscard]] bool has_steps() const { return steps_left_ > 0; }

 private:
  void configure(Run& run, const Plan& plan);
  [[nodiscard]] Status check_tasks(const Run* run, const Submit& command, uint64_t first,
                                   size_t known) const;
  [[nodiscard]] Status check_shared(const Run* run, const Plan& plan) const;
  // Fails if the task has not ended, or if its dependencies would not allow it to start now.
  [[nodiscard]] Result<Submit::Task> task_to_retry(const Run& run, TaskNumber number) const;
  void drop(Run& run, const ApplyContext& context);
  // Erases a dropped run as far as the budget allows. Returns true if the run has been deleted.
  [[nodiscard]] bool purge(Run& run);
  void schedule(Run& run);

  Table& table_;
  Due& due_;
  Book& book_;
  Tasks& tasks_;
  uint64_t steps_left_ = 0;
};

}  // namespace quorate::service::task
