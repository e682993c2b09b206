// SPDX-License-Identifier: Apache-2.0
// Runs: the commands that create, change, retry, cancel and drop a run, and the work that follows
// from each change of it. It owns the steps that one command may spend on that work.
//
//   1. Long work (cancelling a run, forgetting it) is done in steps of kTaskStepMax. Due has the
//      runs with work left; nothing of such a run is leased meanwhile.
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

  // Begins a command, with so many steps.
  void begin(uint64_t steps = limits::kTaskStepMax) { steps_left_ = steps; }
  void spend(uint64_t steps) { steps_left_ -= std::min(steps_left_, steps); }
  Answer run(const Submit& command, const ApplyContext& context);
  Answer run(const Configure& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Rerun& command, const ApplyContext& context);
  Answer run(const Drop& command, const ApplyContext& context);
  // Does the remaining work of a run, after each change of it. After: a dropped run may be gone.
  void work(Run& run, const ApplyContext& context);
  // The deadline of a run has come: it is sealed, stopped or dropped. After: as work().
  void pass_deadline(Run& run, const ApplyContext& context);
  // Tells Due about all runs, when they have been restored.
  void schedule_all();

  [[nodiscard]] bool has_steps() const { return steps_left_ > 0; }

 private:
  void configure(Run& run, const Plan& plan);
  [[nodiscard]] Status check_tasks(const Run* run, const Submit& command, uint64_t first,
                                   size_t known) const;
  [[nodiscard]] Status check_shared(const Run* run, const Plan& plan) const;
  // Refuses a task that has not ended, or that could not begin now because of its predecessors.
  [[nodiscard]] Result<Submit::Task> task_to_retry(const Run& run, TaskNumber number) const;
  void drop(Run& run, const ApplyContext& context);
  // Returns true if nothing is left of it.
  [[nodiscard]] bool purge(Run& run);
  void schedule(Run& run);

  Table& table_;
  Due& due_;
  Book& book_;
  Tasks& tasks_;
  uint64_t steps_left_ = 0;
};

}  // namespace quorate::service::task
