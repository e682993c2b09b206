// SPDX-License-Identifier: Apache-2.0
#include "service/task/worker_command_executor.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "service/task/parts_test.h"

namespace quorate::service::task {
namespace {

class WorkerCommandTest : public TaskComponentTest {
 protected:
  WorkerCommandTest() {
    runs.reset_step_budget();
    dispatcher.run(Register{.worker = "w", .cpu = 2}, next());
  }
  std::vector<AttemptId> lease_tasks(const LeaseTasks& command) {
    return dispatcher.lease_tasks(command, next())->attempts;
  }

  RunLifecycle runs{table, due, scheduler, tasks};
  WorkerCommandExecutor dispatcher{table, due, scheduler, tasks, runs};
};

TEST_F(WorkerCommandTest, a_task_whose_response_was_lost_is_leased_again) {
  const TaskNumber task = add(run);
  const std::vector<AttemptId> lost = lease_tasks({.worker = "w", .request_number = 1});
  const std::vector<AttemptId> again = lease_tasks({.worker = "w", .request_number = 2});
  ASSERT_EQ(again.size(), 1u);
  EXPECT_NE(again, lost);
  EXPECT_EQ(scheduler.task_status_of(run.number, task).tries, 1u);
  EXPECT_TRUE(lease_tasks({.worker = "w", .request_number = 1}).empty())
      << "a late take changes nothing";
  EXPECT_TRUE(lease_tasks({.worker = "w", .request_number = 3, .held_attempts = again}).empty());
  EXPECT_EQ(worker.attempts(), again);
}

TEST_F(WorkerCommandTest, a_task_is_pushed_to_the_worker_with_the_largest_number_of_free_cpus) {
  dispatcher.run(Register{.worker = "v", .cpu = 4}, next());
  lease_tasks({.worker = "v", .push = true});
  lease_tasks({.worker = "w", .push = true});
  for (int count = 0; count < 4; ++count) {
    add(run);
  }
  dispatcher.push_tasks(kDefaultPool, next());
  EXPECT_EQ(scheduler.find_worker(kDefaultPool, "v")->running(), 3u);
  EXPECT_EQ(worker.running(), 1u);
}

TEST_F(WorkerCommandTest, the_number_of_tasks_pushed_to_one_worker_is_limited) {
  lease_tasks({.worker = "w", .push = true});
  for (size_t count = 0; count < limits::kTasksPerWorkerMax + 500; ++count) {
    Submit::Task task = {.family = "f", .cpu = 0};
    task.expected_duration = Duration::millis(1);
    add(run, task);
  }
  dispatcher.push_tasks(kDefaultPool, next());
  EXPECT_EQ(worker.running(), limits::kTasksPerWorkerMax);
}

// The worker "large" needs a long search to find that none of the waiting tasks fits it.
class TaskSearch : public WorkerCommandTest {
 protected:
  TaskSearch() {
    const std::vector<std::string_view> labels(limits::kTaskRequirementsMax, "label");
    dispatcher.run(Register{.worker = "large", .labels = labels}, next());
    for (uint64_t cpu = 3; cpu < 1'000; ++cpu) {
      add(run, {.cpu = cpu, .labels = labels});
    }
  }
  size_t take_in_same_entry(std::string_view name) {
    dispatcher.reset_search_budget();
    return dispatcher.lease_tasks({.worker = name}, context)->attempts.size();
  }
};

TEST_F(TaskSearch, a_long_fruitless_search_is_not_repeated_until_a_task_is_added) {
  const Worker& large = *scheduler.find_worker(kDefaultPool, "large");
  EXPECT_TRUE(may_have_work(scheduler, large));
  EXPECT_EQ(take_in_same_entry("large"), 0u);
  EXPECT_FALSE(may_have_work(scheduler, large));
  add(run);
  EXPECT_TRUE(may_have_work(scheduler, large));
}

TEST_F(TaskSearch, a_runnable_task_is_found_even_after_earlier_searches_used_up_the_work_limit) {
  add(run, {.cpu = 2});
  for (int count = 0; count < 20; ++count) {
    EXPECT_EQ(take_in_same_entry("large"), 0u);
  }
  EXPECT_GT(scheduler.yields().total(), kEntryOwnServiceStepsMax);
  EXPECT_EQ(take_in_same_entry("w"), 1u);
}

TEST_F(WorkerCommandTest, a_worker_without_heartbeats_is_removed_and_its_task_is_requeued) {
  const TaskNumber task = add(run);
  lease_tasks({.worker = "w"});
  const std::string key = worker_key(kDefaultPool, "w");
  context.at = due.next();
  dispatcher.on_lease_timer(worker, RenewedLeases({{key, Duration::seconds(1)}}), next());
  EXPECT_EQ(due.next(), context.at + Duration::seconds(9));
  context.at = due.next();
  dispatcher.on_lease_timer(worker, RenewedLeases({}), next());
  EXPECT_EQ(scheduler.worker_count(), 0u);
  EXPECT_EQ(dispatcher.lost_workers().last_name, "w");
  EXPECT_EQ(state_of(task), TaskState::kWaiting);
  EXPECT_TRUE(due.empty());
}

TEST_F(WorkerCommandTest, a_deleted_run_is_kept_until_its_last_running_task_reports_a_result) {
  add(run);
  const AttemptId attempt = lease_tasks({.worker = "w"}).at(0);
  runs.run(Cancel{.run = "r"}, next());
  runs.run(Drop{.run = "r"}, next());
  EXPECT_EQ(scheduler.runs().size(), 1u);
  const Answer answer = dispatcher.run(
      Report{.results = {{.attempt = attempt, .verdict = Verdict::kPassed}}}, next());
  EXPECT_EQ(std::get<ReportResult>(answer).dispositions, std::vector{ResultDisposition::kUnknown});
  EXPECT_TRUE(scheduler.runs().empty());
  EXPECT_EQ(worker.cpu_free(), 2u);
}

TEST_F(WorkerCommandTest, the_number_of_workers_per_group_is_limited) {
  while (scheduler.worker_count() < limits::kTaskWorkersMax) {
    make_worker(std::to_string(scheduler.worker_count()), 1);
  }
  EXPECT_EQ(refusal_of(dispatcher.run(Register{.worker = "new"}, next())), Code::kQuotaExceeded);
  EXPECT_EQ(refusal_of(dispatcher.run(Register{.worker = "w"}, next())), Code::kOk);
}

}  // namespace
}  // namespace quorate::service::task
