// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/test_scheduler.h"

#include <gtest/gtest.h>

namespace quorate::runner {
namespace {

runner::TestSpec lasting(int64_t millis) {
  runner::TestSpec made;
  made.expected_duration = Duration::millis(millis);
  return made;
}

// Returns the tests that can start now, in order and grouped by process.
std::vector<std::vector<TestId>> take_all(TestScheduler& scheduler) {
  std::vector<std::vector<TestId>> all;
  while (const auto process = scheduler.next_process()) {
    all.push_back(process->tests);
  }
  return all;
}

using Processes = std::vector<std::vector<TestId>>;

TEST(schedule, items_of_unknown_duration_start_first_and_then_the_longest) {
  TestScheduler scheduler(4, {});
  for (const int64_t millis : {10, 30, 0, 20}) {
    scheduler.add(lasting(millis));
  }
  EXPECT_EQ(take_all(scheduler), (Processes{{2}, {1}, {3}, {0}}));
}

TEST(schedule, no_more_items_run_at_once_than_there_are_slots) {
  TestScheduler scheduler(3, {});
  runner::TestSpec wide = lasting(30);
  wide.slots = 2;
  scheduler.add(wide);
  scheduler.add(lasting(20));
  scheduler.add(lasting(10));
  EXPECT_EQ(take_all(scheduler), (Processes{{0}, {1}}));
  scheduler.finish(1, true);
  EXPECT_EQ(take_all(scheduler), (Processes{{2}}));
}

TEST(schedule, a_test_that_requests_more_cpu_slots_than_exist_is_still_scheduled) {
  TestScheduler scheduler(2, {});
  runner::TestSpec wide = lasting(30);
  wide.slots = 16;
  scheduler.add(wide);
  EXPECT_EQ(take_all(scheduler), (Processes{{0}}));
}

TEST(schedule, a_serial_item_runs_by_itself) {
  TestScheduler scheduler(4, {});
  runner::TestSpec serial = lasting(20);
  serial.is_serial = true;
  scheduler.add(lasting(30));
  scheduler.add(serial);
  scheduler.add(lasting(10));
  EXPECT_EQ(take_all(scheduler), (Processes{{0}, {2}}));
  scheduler.finish(0, true);
  EXPECT_EQ(take_all(scheduler), (Processes{}));
  scheduler.finish(2, true);
  scheduler.add(lasting(5));
  EXPECT_EQ(take_all(scheduler), (Processes{{1}}));
  scheduler.finish(1, true);
  EXPECT_EQ(take_all(scheduler), (Processes{{3}}));
}

TEST(schedule, items_that_need_the_same_lock_never_run_together) {
  TestScheduler scheduler(4, {});
  runner::TestSpec first = lasting(30);
  first.locks = {"port", "db"};
  runner::TestSpec second = lasting(20);
  second.locks = {"db"};
  scheduler.add(first);
  scheduler.add(second);
  EXPECT_EQ(take_all(scheduler), (Processes{{0}}));
  scheduler.requeue(0, true);  // releases the lock and requests it again
  EXPECT_EQ(take_all(scheduler), (Processes{{0}}));
  scheduler.finish(0, true);
  EXPECT_EQ(take_all(scheduler), (Processes{{1}}));
}

TEST(schedule, a_failure_blocks_only_the_dependents_that_require_success) {
  TestScheduler scheduler(4, {});
  runner::TestSpec after = lasting(1);
  after.run_after = {0};
  runner::TestSpec needs = lasting(1);
  needs.prerequisites = {0};
  runner::TestSpec last = lasting(1);
  last.run_after = {2};
  scheduler.add(lasting(5));
  scheduler.add(after);
  scheduler.add(needs);
  scheduler.add(last);
  EXPECT_EQ(take_all(scheduler), (Processes{{0}}));
  scheduler.finish(0, false);
  EXPECT_EQ(take_all(scheduler), (Processes{{1}}));
  EXPECT_EQ(scheduler.pop_blocked(), TestId{2});
  scheduler.finish(2, false);
  EXPECT_EQ(take_all(scheduler), (Processes{{3}}));
  EXPECT_EQ(scheduler.waiting_count(), 0U);
}

TEST(schedule, a_dependency_cycle_is_detected) {
  TestScheduler scheduler(1, {});
  runner::TestSpec first = lasting(1);
  first.run_after = {1};
  runner::TestSpec second = lasting(1);
  second.run_after = {0};
  scheduler.add(first);
  scheduler.add(second);
  EXPECT_TRUE(scheduler.find_cycle().has_value());
}

TEST(schedule, adjacent_short_tests_share_a_process) {
  TestScheduler scheduler(1, {});
  for (const int64_t millis : {900, 10, 10, 10, 10, 2'000}) {
    runner::TestSpec each = lasting(millis);
    each.family = "program";
    scheduler.add(each);
  }
  const Processes processes = take_all(scheduler);
  ASSERT_EQ(processes.size(), 1U);
  EXPECT_EQ(processes[0], (std::vector<TestId>{5}));  // too slow to share a process
  scheduler.finish(5, true);
  EXPECT_EQ(take_all(scheduler), (Processes{{0}}));
  scheduler.finish(0, true);
  EXPECT_EQ(scheduler.next_process()->tests.front(), TestId{1});
}

TEST(schedule, an_indivisible_test_family_shares_one_process_however_long_it_takes) {
  TestScheduler scheduler(1, {}, FamilySplitting::kSingleProcess);
  for (const int64_t millis : {900, 0, 2'000, 0, 10}) {
    runner::TestSpec each = lasting(millis);
    each.family = "program";
    scheduler.add(each);
  }
  EXPECT_EQ(take_all(scheduler), (Processes{{0, 1, 2, 3, 4}}));
}

TEST(schedule, resources_are_allocated_and_released) {
  ResourcePool resources;
  resources.add("gpus", "a", 4);
  resources.add("gpus", "b", 2);
  TestScheduler scheduler(8, resources);
  runner::TestSpec large = lasting(30);
  large.resource_groups = {{{"gpus", 4}}, {{"gpus", 1}}};
  runner::TestSpec small = lasting(20);
  small.resource_groups = {{{"gpus", 2}}};
  scheduler.add(large);
  scheduler.add(small);
  const auto process = scheduler.next_process();
  ASSERT_TRUE(process);
  EXPECT_EQ(resource_environment(process->resources),
            (std::vector<std::string>{
                "CTEST_RESOURCE_GROUP_COUNT=2", "CTEST_RESOURCE_GROUP_0_GPUS=id:a,slots:4",
                "CTEST_RESOURCE_GROUP_0=gpus", "CTEST_RESOURCE_GROUP_1_GPUS=id:b,slots:1",
                "CTEST_RESOURCE_GROUP_1=gpus"}));
  EXPECT_FALSE(scheduler.next_process());
  scheduler.finish(0, true);
  EXPECT_TRUE(scheduler.next_process());
  EXPECT_FALSE(scheduler.can_ever_satisfy({{{"gpus", 5}}}));
  EXPECT_FALSE(scheduler.can_ever_satisfy({{{"tpus", 1}}}));
}

// ---- select -------------------------------------------------------------------------------------

// Test 0 sets up a fixture, 1 and 2 use it, and 3 cleans up. Test 4 is independent; 5 runs after 4.
std::vector<runner::TestSpec> project() {
  std::vector<runner::TestSpec> tests(6);
  for (size_t at = 0; at < tests.size(); ++at) {
    tests[at].name = std::string(1, static_cast<char>('a' + at));
  }
  tests[1].prerequisites = {0};
  tests[2].prerequisites = {0};
  tests[3].run_after = {0, 1, 2};
  tests[3].cleaned_up_setups = {0};
  tests[5].run_after = {4};
  return tests;
}

std::string names(const std::vector<runner::TestSpec>& tests) {
  std::string all;
  for (const runner::TestSpec& test : tests) {
    all += test.name;
  }
  return all;
}

TEST(select, selecting_a_test_also_selects_its_fixtures) {
  const std::vector<runner::TestSpec> chosen =
      select_tests(project(), {false, false, true, false, false, true});
  EXPECT_EQ(names(chosen), "acdf");
  EXPECT_EQ(chosen[1].prerequisites, (std::vector<TestId>{0}));
  EXPECT_EQ(chosen[2].run_after, (std::vector<TestId>{0, 1}));
  EXPECT_TRUE(chosen[3].run_after.empty());
}

TEST(select, shards_are_disjoint_and_complete) {
  std::string all;
  for (uint32_t index = 0; index < 2; ++index) {
    all += names(select_tests(project(), shard_membership(project(), index, 2))) + " ";
  }
  EXPECT_EQ(all, "abcd ef ");
}

}  // namespace
}  // namespace quorate::runner
