// SPDX-License-Identifier: Apache-2.0
#include "service/task/scheduler_index.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::service::task {
namespace {

class SchedulerIndexTest : public ::testing::Test {
 protected:
  task::Run& make(std::string_view name) { return **scheduler.find_or_create_run("p", name, {}); }

  Table table;
  SchedulerIndex scheduler{table, 1'000};
};

TEST_F(SchedulerIndexTest, scheduler_changes_are_written_to_the_state_table_only_on_save) {
  task::Run& run = make("r");
  scheduler.mark_dirty(run);
  run.record->weighted_usage = 7;
  EXPECT_EQ(table.size(), 0u);
  scheduler.save_dirty("hand");
  scheduler.check_invariants();
  EXPECT_EQ(
      decode_record<RunRecord>(*table.find(run_key(RecordKind::kRun, run.number))).weighted_usage,
      7u);
  EXPECT_EQ(decode_record<GroupCounters>(*table.find(totals_key())),
            (GroupCounters{.last_run = run.number, .eviction_cursor = "hand"}));
  EXPECT_TRUE(scheduler.has_capacity(1'000 - table.bytes()));
  EXPECT_FALSE(scheduler.has_capacity(1'001 - table.bytes()));
}

TEST_F(SchedulerIndexTest, a_pool_is_removed_with_its_last_run_and_worker) {
  task::Run& run = make("r");
  Worker& worker = scheduler.find_or_create_worker("p", "w");
  scheduler.mark_dirty(run);
  scheduler.mark_dirty(worker);
  EXPECT_FALSE(scheduler.has_run("other", run.number));
  scheduler.remove(run);
  EXPECT_NE(scheduler.find_pool("p"), nullptr);
  scheduler.remove(worker);
  EXPECT_EQ(scheduler.find_pool("p"), nullptr);
  scheduler.save_dirty("");
  EXPECT_EQ(table.size(), 1u) << "only the totals";
}

TEST_F(SchedulerIndexTest, a_replaced_worker_instance_is_refused) {
  scheduler.find_or_create_worker("p", "w").record->instance = Sequence(5);
  EXPECT_TRUE(scheduler.find_instance("p", "w", {}).ok());
  EXPECT_TRUE(scheduler.find_instance("p", "w", Sequence(5)).ok());
  EXPECT_EQ(scheduler.find_instance("p", "w", Sequence(4)).status().code(), Code::kLeaseLost);
  EXPECT_EQ(scheduler.find_instance("p", "v", {}).status().code(), Code::kNotFound);
}

TEST_F(SchedulerIndexTest, the_run_with_the_least_service_per_weight_is_scheduled_first) {
  task::Run& light = make("light");
  task::Run& heavy = make("heavy");
  heavy.record->settings.weight = 30;
  const Task task = {.number = TaskNumber(1)};
  Pool& pool = *light.pool;
  light.enqueue_task(task, pool.requirement_class_of(task.spec));
  heavy.enqueue_task(task, pool.requirement_class_of(task.spec));
  light.charge_usage(task.spec, Duration::seconds(1), {});
  heavy.charge_usage(task.spec, Duration::seconds(2), {});
  EXPECT_EQ(pool.run_queue.begin()->run, heavy.number);
  heavy.charge_usage(task.spec, Duration::seconds(4), Duration::seconds(2));
  EXPECT_EQ(pool.run_queue.begin()->run, light.number);
  light.stop(RunOutcome::kCancelled, "enough");
  light.stop(RunOutcome::kTimedOut);
  EXPECT_EQ(light.record->reason, "enough");
  EXPECT_EQ(pool.run_queue.size(), 1u);
}

TEST_F(SchedulerIndexTest, invalid_records_are_refused) {
  const auto restores = [this](uint64_t number, const RunRecord& record) {
    return scheduler.restore({.kind = RecordKind::kRun, .run = RunNumber(number)},
                             encode_record(record));
  };
  EXPECT_FALSE(scheduler.restore({.kind = RecordKind::kSharedData, .run = RunNumber(1)}, ""));
  EXPECT_FALSE(restores(1, {.name = "r"}));
  EXPECT_FALSE(restores(1, {.pool = "p", .name = "r", .settings = {.priority = 10}}));
  EXPECT_FALSE(restores(1, {.pool = "p", .name = "r", .settings = {.weight = 0}}));
  EXPECT_TRUE(restores(1, {.pool = "p", .name = "r"}));
  EXPECT_TRUE(restores(2, {.pool = "p", .name = "r", .dropped = true}));
  EXPECT_FALSE(restores(3, {.pool = "p", .name = "r"})) << "the name is taken";
  EXPECT_FALSE(scheduler.restore(
      {.kind = RecordKind::kUnfitWorker, .name = "w", .run = RunNumber(1)}, "\xff"));
}

}  // namespace
}  // namespace quorate::service::task
