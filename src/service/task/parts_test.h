// SPDX-License-Identifier: Apache-2.0
// TaskComponentTest: a fixture with TaskLifecycle and its dependencies, for testing parts of the
// task machine. It has a run "r" and a worker "w" with two CPUs.
#pragma once

#include <gtest/gtest.h>

#include <string_view>

#include "service/task/task_lifecycle.h"

namespace quorate::service::task {

class TaskComponentTest : public ::testing::Test {
 protected:
  // Returns the context of a new log entry.
  const ApplyContext& next() {
    ++context.index;
    return context;
  }
  task::Run& make_run(std::string_view name) {
    return **scheduler.find_or_create_run(kDefaultPool, name, context);
  }
  Worker& make_worker(std::string_view name, uint64_t cpu) {
    Worker& made = scheduler.find_or_create_worker(kDefaultPool, name);
    made.record->cpu = cpu;
    made.pool->cpu += cpu;
    return made;
  }
  TaskNumber add(task::Run& to, const Submit::Task& task = {}) {
    const TaskNumber number(static_cast<uint32_t>(to.record->tasks + 1));
    tasks.add(to, number, task, context);
    return number;
  }
  AttemptId lease(task::Run& of, TaskNumber task, Worker& to) {
    const Sequence token = of.next_sequence(next());
    ++to.record->last_lease_number;
    tasks.lease(of, task, to, token, context);
    return {of.number, task, token};
  }
  ResultDisposition report(const AttemptId& attempt, Verdict verdict) {
    return tasks.report(*scheduler.find_run(attempt.run), {.attempt = attempt, .verdict = verdict},
                        next());
  }
  TaskState state_of(TaskNumber task) const {
    return scheduler.task_status_of(run.number, task).state;
  }
  static Code refusal_of(const Answer& answer) {
    const Status* const status = std::get_if<Status>(&answer);
    return status == nullptr ? Code::kOk : status->code();
  }

  ApplyContext context{Stamp() + Duration::seconds(100), {}};
  Table table;
  DeadlineQueue due;
  SchedulerIndex scheduler{table, limits::kTaskBytesMax};
  SuiteHistory suites{table};
  TaskLifecycle tasks{table, due, scheduler, suites};
  task::Run& run = make_run("r");
  Worker& worker = make_worker("w", 2);
};

}  // namespace quorate::service::task
