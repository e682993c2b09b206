// SPDX-License-Identifier: Apache-2.0
#include "service/task/task_lifecycle.h"

#include <gtest/gtest.h>

#include "service/task/parts_test.h"

namespace quorate::service::task {
namespace {

using TaskLifecycleTest = TaskComponentTest;

TEST_F(TaskLifecycleTest, a_second_result_for_the_same_task_attempt_is_ignored) {
  const AttemptId attempt = lease(run, add(run), worker);
  EXPECT_EQ(worker.cpu_free(), 1u);
  EXPECT_EQ(report({run.number, attempt.task, attempt.token.next()}, Verdict::kPassed),
            ResultDisposition::kUnknown);
  EXPECT_EQ(report(attempt, Verdict::kPassed), ResultDisposition::kCounted);
  EXPECT_EQ(report(attempt, Verdict::kFailed), ResultDisposition::kDuplicate);
  EXPECT_EQ(run.record->counts.passed, 1u);
  EXPECT_EQ(worker.cpu_free(), 2u);
  EXPECT_TRUE(run.pool->requirement_classes.empty());
}

TEST_F(TaskLifecycleTest, a_late_result_counts_only_until_another_attempt_begins) {
  const AttemptId early = lease(run, add(run), worker);
  const AttemptId late = lease(run, add(run), worker);
  tasks.record_worker_lost(run, early.task, next());
  tasks.record_worker_lost(run, late.task, next());
  lease(run, late.task, make_worker("v", 1));
  EXPECT_EQ(report(early, Verdict::kPassed), ResultDisposition::kCounted);
  EXPECT_EQ(report(late, Verdict::kPassed), ResultDisposition::kSuperseded);
  EXPECT_EQ(state_of(late.task), TaskState::kRunning);
  EXPECT_FALSE(tasks.resume(run, late, worker, next()));
}

TEST_F(TaskLifecycleTest, the_pause_before_a_retry_doubles) {
  run.record->settings.backoff = Duration::seconds(1);
  const TaskNumber task = add(run, {.retries = 3});
  for (const int64_t seconds : {1, 2, 4}) {
    EXPECT_EQ(report(lease(run, task, worker), Verdict::kFailed), ResultDisposition::kWillRetry);
    EXPECT_EQ(due.next(), context.at + Duration::seconds(seconds));
    tasks.on_timer(run, task, next());
    EXPECT_EQ(state_of(task), TaskState::kWaiting);
  }
  EXPECT_EQ(report(lease(run, task, worker), Verdict::kPassed), ResultDisposition::kCounted);
  EXPECT_EQ(run.record->counts.flaky, 1u);
}

TEST_F(TaskLifecycleTest, the_pause_before_a_retry_grows_to_an_hour_at_most) {
  run.record->settings.backoff = Duration::seconds(2'000);
  const TaskNumber task = add(run, {.retries = 3});
  for (const int64_t seconds : {2'000, 3'600, 3'600}) {
    EXPECT_EQ(report(lease(run, task, worker), Verdict::kFailed), ResultDisposition::kWillRetry);
    EXPECT_EQ(due.next(), context.at + Duration::seconds(seconds));
    tasks.on_timer(run, task, next());
  }
}

TEST_F(TaskLifecycleTest, a_task_that_a_worker_gives_back_does_not_use_up_an_attempt) {
  const TaskNumber task = add(run, {.retries = 1});
  EXPECT_EQ(report(lease(run, task, worker), Verdict::kFailed), ResultDisposition::kWillRetry);
  const size_t records = table.size();
  const Sequence token = scheduler.task_status_of(run.number, task).last_attempt.token;
  const AttemptId again = lease(run, task, worker);
  EXPECT_FALSE(tasks.undo_lease({run.number, task, token}, next()));
  EXPECT_TRUE(tasks.undo_lease(again, next()));
  EXPECT_EQ(scheduler.task_status_of(run.number, task).last_attempt.token, token);
  EXPECT_EQ(scheduler.task_status_of(run.number, task).tries, 1u);
  EXPECT_EQ(table.size(), records);
}

TEST_F(TaskLifecycleTest, a_failure_skips_only_the_dependents_that_require_success) {
  const TaskNumber first = add(run);
  add(run, {.after = {first}});
  const TaskNumber needy = add(run, {.after_success = {first}});
  EXPECT_EQ(run.record->counts.blocked, 2u);
  EXPECT_EQ(report(lease(run, first, worker), Verdict::kFailed), ResultDisposition::kCounted);
  EXPECT_EQ(run.waiting, 1u);
  EXPECT_EQ(run.next_task_to_abort(), needy);
}

TEST_F(TaskLifecycleTest, an_attempt_that_timed_out_keeps_its_lock_until_its_process_is_gone) {
  const TaskNumber task = add(run, {.locks = {"db"}, .time_limit = Duration::seconds(1)});
  const AttemptId attempt = lease(run, task, worker);
  tasks.on_timer(run, task, next());
  EXPECT_EQ(state_of(task), TaskState::kEnded);
  EXPECT_TRUE(run.pool->locks.contains("db"));
  EXPECT_TRUE(tasks.end_stopping(run, attempt));
  EXPECT_FALSE(tasks.end_stopping(run, attempt));
  EXPECT_TRUE(run.pool->locks.empty());
  tasks.erase(run, task);
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(TaskLifecycleTest, an_attempt_of_an_unknown_worker_is_not_restored) {
  const ParsedTableKey parts = {.kind = RecordKind::kTask,
                                .run = run.number,
                                .task = add(run),
                                .task_record_kind = TaskRecordKind::kStatus};
  EXPECT_FALSE(tasks.restore(parts, encode_record(TaskStatus{.state = TaskState::kRunning,
                                                             .last_attempt = {.worker = "v"}})));
  EXPECT_FALSE(tasks.restore(parts, encode_record(TaskStatus{.state = TaskState::kBlocked})));
  EXPECT_TRUE(tasks.restore(parts, encode_record(TaskStatus{.state = TaskState::kRunning,
                                                            .last_attempt = {.worker = "w"}})));
  EXPECT_EQ(worker.running(), 1u);
}

}  // namespace
}  // namespace quorate::service::task
