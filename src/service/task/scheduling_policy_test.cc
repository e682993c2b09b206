// SPDX-License-Identifier: Apache-2.0
#include "service/task/scheduling_policy.h"

#include <gtest/gtest.h>

#include "service/task/parts_test.h"

namespace quorate::service::task {
namespace {

class TaskChoice : public TaskComponentTest {
 protected:
  TaskNumber chosen_for(const Worker& one) {
    return choose_task(scheduler, one, steps).value_or(ChosenTask()).task;
  }

  uint64_t steps = 0;
};

TEST_F(TaskChoice, tasks_of_unknown_duration_go_first_and_then_the_longest_that_fits) {
  add(run, {.expected_duration = Duration::seconds(1)});
  const TaskNumber longer = add(run, {.expected_duration = Duration::seconds(2)});
  add(run, {.cpu = 3, .expected_duration = Duration::seconds(3)});
  const TaskNumber unknown = add(run);
  EXPECT_EQ(chosen_for(worker), unknown);
  lease(run, unknown, worker);
  EXPECT_EQ(chosen_for(worker), longer);
  lease(run, longer, worker);
  EXPECT_FALSE(choose_task(scheduler, worker, steps).has_value());
}

TEST_F(TaskChoice, a_task_returns_to_the_worker_on_which_it_failed_only_if_no_other_could_run_it) {
  const TaskNumber task = add(run, {.retries = 1});
  EXPECT_EQ(report(lease(run, task, worker), Verdict::kFailed), ResultDisposition::kWillRetry);
  EXPECT_EQ(chosen_for(worker), task);
  Worker& other = make_worker("v", 1);
  EXPECT_EQ(chosen_for(worker), TaskNumber());
  EXPECT_EQ(chosen_for(other), task);
  other.record->draining = true;
  EXPECT_EQ(chosen_for(worker), task);
}

TEST_F(TaskChoice, an_idle_worker_sees_each_new_task) {
  EXPECT_FALSE(may_have_work(scheduler, worker));
  add(run, {.labels = {"gpu"}});
  EXPECT_FALSE(may_have_work(scheduler, worker));
  EXPECT_FALSE(may_have_work(scheduler, worker));
  add(run);
  EXPECT_TRUE(may_have_work(scheduler, worker));
}

TEST_F(TaskChoice, a_batch_contains_tasks_of_only_one_family) {
  for (const std::string_view family : {"a", "a", "a", "b", "a"}) {
    add(run, {.family = family, .expected_duration = Duration::millis(1)});
  }
  const ChosenTask choice = *choose_task(scheduler, worker, steps);
  EXPECT_EQ(build_batch(scheduler, choice, 10).size(), 3u);
  EXPECT_EQ(build_batch(scheduler, choice, 2).size(), 2u);
}

TEST_F(TaskChoice, new_leases_exclude_known_and_cancelled_attempts) {
  Worker& large = make_worker("v", 3);
  lease(run, add(run), large);
  const Sequence known(large.record->last_lease_number);
  const AttemptId fresh = lease(run, add(run, {.name = "fresh"}), large);
  const AttemptId cancelled = lease(run, add(run), large);
  (void)tasks.abort_task(run, cancelled.task, Verdict::kCancelled, next());
  const LeaseResult result = make_lease_result(scheduler, leases_after(scheduler, large, known));
  ASSERT_EQ(result.tasks.size(), 1u);
  EXPECT_EQ(result.tasks[0].attempt, fresh);
  EXPECT_EQ(result.last_lease_sequence, Sequence(large.record->last_lease_number));
}

}  // namespace
}  // namespace quorate::service::task
