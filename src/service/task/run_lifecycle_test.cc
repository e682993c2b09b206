// SPDX-License-Identifier: Apache-2.0
#include "service/task/run_lifecycle.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "service/task/parts_test.h"

namespace quorate::service::task {
namespace {

class RunLifecycleTest : public TaskComponentTest {
 protected:
  template <class V>
  Answer apply(const V& command, uint64_t steps = limits::kTasksPerCommandMax) {
    runs.reset_step_budget(steps);
    return runs.run(command, next());
  }
  void work(uint64_t steps) {
    runs.reset_step_budget(steps);
    runs.advance_run(run, next());
  }

  const std::vector<Submit::Task> three{3};
  RunLifecycle runs{table, due, scheduler, tasks};
};

TEST_F(RunLifecycleTest, resubmitted_tasks_are_deduplicated_and_gaps_in_task_numbers_are_refused) {
  EXPECT_EQ(std::get<SubmitResult>(apply(Submit{.run = "r", .tasks = three})),
            (SubmitResult{1, 3, 0}));
  EXPECT_EQ(std::get<SubmitResult>(apply(Submit{.run = "r", .first_position = 3, .tasks = three})),
            (SubmitResult{3, 2, 1}));
  EXPECT_EQ(refusal_of(apply(Submit{.run = "r", .first_position = 7, .tasks = three})),
            Code::kPreconditionFailed);
  EXPECT_EQ(refusal_of(apply(Submit{.run = "new", .tasks = {{.after = {TaskNumber(1)}}}})),
            Code::kInvalidArgument);
  EXPECT_EQ(scheduler.runs().size(), 1u) << "a refusal makes no run";
}

TEST_F(RunLifecycleTest, a_cancelled_run_has_background_work_until_its_last_task_has_ended) {
  apply(Submit{.run = "r", .tasks = three});
  apply(Cancel{.run = "r"}, 2);
  EXPECT_EQ(run.record->counts.cancelled, 2u);
  EXPECT_EQ(due.next(), Stamp());
  EXPECT_TRUE(run.pool->run_queue.empty());
  EXPECT_EQ(refusal_of(apply(Drop{.run = "r"})), Code::kPreconditionFailed);
  work(2);
  EXPECT_EQ(run.record->state, RunState::kEnded);
  EXPECT_EQ(due.next(), context.at + run.record->settings.retention);
}

TEST_F(RunLifecycleTest, a_dropped_run_frees_its_name_at_once_and_its_records_incrementally) {
  apply(Submit{.run = "r", .tasks = three, .settings = {.shared_data = "text"}});
  apply(Cancel{.run = "r"});
  apply(Drop{.run = "r"}, 2);
  EXPECT_EQ(scheduler.find_run(kDefaultPool, "r"), nullptr);
  EXPECT_EQ(scheduler.runs().size(), 1u);
  work(2);
  EXPECT_TRUE(scheduler.runs().empty());
  EXPECT_TRUE(due.empty());
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(RunLifecycleTest, at_its_deadline_an_idle_run_passes_and_an_unfinished_run_times_out) {
  apply(Configure{
      .run = "r",
      .settings = {.time_limit = Duration::seconds(9), .seal_after = Duration::seconds(1)}});
  runs.on_deadline(run, next());
  EXPECT_EQ(run.record->outcome, RunOutcome::kPassed);
  apply(Submit{.run = "late", .tasks = three, .settings = {.time_limit = Duration::seconds(9)}});
  task::Run& late = make_run("late");
  runs.on_deadline(late, next());
  EXPECT_EQ(late.record->outcome, RunOutcome::kTimedOut);
  EXPECT_EQ(late.record->counts.cancelled, 3u);
}

TEST_F(RunLifecycleTest, a_retry_is_refused_unless_its_name_is_free_and_short_enough) {
  apply(Submit{.run = "r", .tasks = three});
  apply(Cancel{.run = "r"});
  const Rerun rerun{.run = "r", .tasks = {TaskNumber(2)}};
  make_run("r-retry-3");
  EXPECT_EQ(refusal_of(apply(rerun)), Code::kAlreadyExists);
  const std::string longest(limits::kNameBytesMax, 'x');
  make_run(longest);
  EXPECT_EQ(refusal_of(apply(Rerun{.run = longest})), Code::kTooLarge);
  EXPECT_EQ(std::get<RerunResult>(apply(rerun)), RerunResult{"r-retry-4"});
}

TEST_F(RunLifecycleTest, the_number_of_distinct_requirements_per_pool_is_limited) {
  for (uint64_t memory = 0; memory < limits::kTaskRequirementClassesMax; ++memory) {
    add(run, {.memory = memory});
  }
  EXPECT_EQ(refusal_of(apply(Submit{.run = "r", .tasks = {{.cpu = 2}}})), Code::kQuotaExceeded);
  EXPECT_EQ(refusal_of(apply(Submit{.run = "r", .tasks = {{.memory = 7}}})), Code::kOk)
      << "the pool already has these needs";
}

}  // namespace
}  // namespace quorate::service::task
