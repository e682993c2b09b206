// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/test_scheduler.h"

#include <gtest/gtest.h>

namespace quorate::runner {
namespace {

runner::TestSpec lasting(int64_t millis) {
  runner::TestSpec made;
  made.expected = Duration::millis(millis);
  return made;
}

// Returns the tests that can start now, in order and grouped by process.
std::vector<std::vector<TestId>> take_all(TestScheduler& schedule) {
  std::vector<std::vector<TestId>> all;
  while (const auto process = schedule.next_process()) {
    all.push_back(process->tests);
  }
  return all;
}

using Processes = std::vector<std::vector<TestId>>;

TEST(schedule, items_of_unknown_duration_start_first_and_then_the_longest) {
  TestScheduler schedule(4, {});
  for (const int64_t millis : {10, 30, 0, 20}) {
    schedule.add(lasting(millis));
  }
  EXPECT_EQ(take_all(schedule), (Processes{{2}, {1}, {3}, {0}}));
}

TEST(schedule, no_more_items_run_at_once_than_there_are_slots) {
  TestScheduler schedule(3, {});
  runner::TestSpec wide = lasting(30);
  wide.slots = 2;
  schedule.add(wide);
  schedule.add(lasting(20));
  schedule.add(lasting(10));
  EXPECT_EQ(take_all(schedule), (Processes{{0}, {1}}));
  schedule.finish(1, true);
  EXPECT_EQ(take_all(schedule), (Processes{{2}}));
}

TEST(schedule, a_test_that_requests_more_cpu_slots_than_exist_is_still_scheduled) {
  TestScheduler schedule(2, {});
  runner::TestSpec wide = lasting(30);
  wide.slots = 16;
  schedule.add(wide);
  EXPECT_EQ(take_all(schedule), (Processes{{0}}));
}

TEST(schedule, a_serial_item_runs_by_itself) {
  TestScheduler schedule(4, {});
  runner::TestSpec serial = lasting(20);
  serial.is_serial = true;
  schedule.add(lasting(30));
  schedule.add(serial);
  schedule.add(lasting(10));
  EXPECT_EQ(take_all(schedule), (Processes{{0}, {2}}));
  schedule.finish(0, true);
  EXPECT_EQ(take_all(schedule), (Processes{}));
  schedule.finish(2, true);
  schedule.add(lasting(5));
  EXPECT_EQ(take_all(schedule), (Processes{{1}}));
  schedule.finish(1, true);
  EXPECT_EQ(take_all(schedule), (Processes{{3}}));
}

TEST(schedule, items_that_need_the_same_lock_never_run_together) {
  TestScheduler schedule(4, {});
  runner::TestSpec first = lasting(30);
  first.locks = {"port", "db"};
  runner::TestSpec second = lasting(20);
  second.locks = {"db"};
  schedule.add(first);
  schedule.add(second);
  EXPECT_EQ(take_all(schedule), (Processes{{0}}));
  schedule.repeat(0, true);  // releases the lock and requests it again
  EXPECT_EQ(take_all(schedule), (Processes{{0}}));
  schedule.finish(0, true);
  EXPECT_EQ(take_all(schedule), (Processes{{1}}));
}

TEST(schedule, a_failure_blocks_only_the_dependents_that_require_success) {
  TestScheduler schedule(4, {});
  runner::TestSpec after = lasting(1);
  after.after = {0};
  runner::TestSpec needs = lasting(1);
  needs.needs = {0};
  runner::TestSpec last = lasting(1);
  last.after = {2};
  schedule.add(lasting(5));
  schedule.add(after);
  schedule.add(needs);
  schedule.add(last);
  EXPECT_EQ(take_all(schedule), (Processes{{0}}));
  schedule.finish(0, false);
  EXPECT_EQ(take_all(schedule), (Processes{{1}}));
  EXPECT_EQ(schedule.take_blocked(), TestId{2});
  schedule.finish(2, false);
  EXPECT_EQ(take_all(schedule), (Processes{{3}}));
  EXPECT_EQ(schedule.waiting(), 0U);
}

TEST(schedule, a_dependency_cycle_is_detected) {
  TestScheduler schedule(1, {});
  runner::TestSpec first = lasting(1);
  first.after = {1};
  runner::TestSpec second = lasting(1);
  second.after = {0};
  schedule.add(first);
  schedule.add(second);
  EXPECT_TRUE(schedule.find_cycle().has_value());
}

TEST(schedule, adjacent_short_tests_share_a_process) {
  TestScheduler schedule(1, {});
  for (const int64_t millis : {900, 10, 10, 10, 10, 2'000}) {
    runner::TestSpec each = lasting(millis);
    each.family = "program";
    schedule.add(each);
  }
  const Processes processes = take_all(schedule);
  ASSERT_EQ(processes.size(), 1U);
  EXPECT_EQ(processes[0], (std::vector<TestId>{5}));  // too slow to share a process
  schedule.finish(5, true);
  EXPECT_EQ(take_all(schedule), (Processes{{0}}));
  schedule.finish(0, true);
  EXPECT_EQ(schedule.next_process()->tests.front(), TestId{1});
}

TEST(schedule, an_indivisible_test_family_shares_one_process_however_long_it_takes) {
  TestScheduler schedule(1, {}, FamilySplitting::kWhole);
  for (const int64_t millis : {900, 0, 2'000, 0, 10}) {
    runner::TestSpec each = lasting(millis);
    each.family = "program";
    schedule.add(each);
  }
  EXPECT_EQ(take_all(schedule), (Processes{{0, 1, 2, 3, 4}}));
}

TEST(schedule, resources_are_allocated_and_released) {
  ResourcePool resources;
  resources.add("gpus", "a", 4);
  resources.add("gpus", "b", 2);
  TestScheduler schedule(8, resources);
  runner::TestSpec large = lasting(30);
  large.groups = {{{"gpus", 4}}, {{"gpus", 1}}};
  runner::TestSpec small = lasting(20);
  small.groups = {{{"gpus", 2}}};
  schedule.add(large);
  schedule.add(small);
  const auto process = schedule.next_process();
  ASSERT_TRUE(process);
  EXPECT_EQ(resource_environment(process->resources),
            (std::vector<std::string>{
                "CTEST_RESOURCE_GROUP_COUNT=2", "CTEST_RESOURCE_GROUP_0_GPUS=id:a,slots:4",
                "CTEST_RESOURCE_GROUP_0=gpus", "CTEST_RESOURCE_GROUP_1_GPUS=id:b,slots:1",
                "CTEST_RESOURCE_GROUP_1=gpus"}));
  EXPECT_FALSE(schedule.next_process());
  schedule.finish(0, true);
  EXPECT_TRUE(schedule.next_process());
  EXPECT_FALSE(schedule.can_hold({{{"gpus", 5}}}));
  EXPECT_FALSE(schedule.can_hold({{{"tpus", 1}}}));
}

// ---- select -------------------------------------------------------------------------------------

// Test 0 sets up a fixture, 1 and 2 use it, and 3 cleans up. Test 4 is independent; 5 runs after 4.
std::vector<runner::TestSpec> project() {
  std::vector<runner::TestSpec> tests(6);
  for (size_t at = 0; at < tests.size(); ++at) {
    tests[at].name = std::string(1, static_cast<char>('a' + at));
  }
  tests[1].needs = {0};
  tests[2].needs = {0};
  tests[3].after = {0, 1, 2};
  tests[3].cleans_up = {0};
  tests[5].after = {4};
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
      select(project(), {false, false, true, false, false, true});
  EXPECT_EQ(names(chosen), "acdf");
  EXPECT_EQ(chosen[1].needs, (std::vector<TestId>{0}));
  EXPECT_EQ(chosen[2].after, (std::vector<TestId>{0, 1}));
  EXPECT_TRUE(chosen[3].after.empty());
}

TEST(select, shards_are_disjoint_and_complete) {
  std::string all;
  for (uint32_t index = 0; index < 2; ++index) {
    all += names(select(project(), shard_of(project(), index, 2))) + " ";
  }
  EXPECT_EQ(all, "abcd ef ");
}

}  // namespace
}  // namespace quorate::runner
