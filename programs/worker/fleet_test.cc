// SPDX-License-Identifier: Apache-2.0
// Tests of how tests become cluster tasks, and of how the audit judges a run.
#include <gtest/gtest.h>

#include "programs/worker/audit.h"
#include "programs/worker/fleet_plan.h"
#include "programs/worker/payload.h"

namespace quorate::worker {
namespace {

runner::TestSpec test_of(const std::string& name) {
  runner::TestSpec test;
  test.name = name;
  test.command.argv = {name};
  return test;
}

std::string described(const FleetPlan& plan) {
  std::string text;
  for (const FleetTask& task : plan.tasks) {
    text += task.task.name;
    for (const runner::TaskPosition after : task.task.dependencies) {
      text += " after " + std::to_string(after);
    }
    text += "; ";
  }
  return text;
}

TEST(fleet_plan, tests_come_after_those_that_they_depend_on) {
  runner::DiscoveredTests found;
  found.tests = {test_of("a"), test_of("b"), test_of("c"), test_of("off")};
  found.tests[0].run_after = {2, 3};
  found.tests[3].unrunnable_reason = "disabled";
  found.tests[3].is_disabled = true;
  const FleetPlan plan = plan_tasks(found, {}, 4);
  EXPECT_EQ(described(plan), "b; c; a after 2; ");
  ASSERT_EQ(plan.unrunnable.size(), 1U);
  EXPECT_EQ(plan.unrunnable[0].second.outcome, runner::Outcome::kSkipped);
}

TEST(fleet_plan, tests_that_share_a_fixture_are_one_task) {
  runner::DiscoveredTests found;
  found.tests = {test_of("setup"), test_of("alone"), test_of("uses"), test_of("cleanup")};
  found.tests[2].prerequisites = {0};
  found.tests[2].locks = {"db"};
  found.tests[3].cleaned_up_setups = {0};
  found.tests[3].run_after = {1, 2};
  TestOptions options;
  options.retries = 2;
  const FleetPlan plan = plan_tasks(found, options, 4);
  EXPECT_EQ(described(plan), "alone; setup and 2 more after 1; ");
  const FleetTask& group = plan.tasks[1];
  EXPECT_TRUE(group.has_many_results);
  EXPECT_EQ(group.task.locks, std::vector<std::string>{"db"});
  EXPECT_EQ(group.task.retries, std::optional<uint64_t>(0)) << "the worker repeats single tests";
  const Result<TaskPayload> payload = parse_task_payload(group.task.payload);
  ASSERT_TRUE(payload.ok());
  EXPECT_EQ(payload->retries, 2U);
  EXPECT_EQ(payload->grouped_tests[2].run_after, std::vector<runner::TestId>{1});
}

TEST(fleet_plan, the_cpu_request_of_a_test_is_capped_at_the_size_of_the_largest_worker) {
  runner::DiscoveredTests found;
  found.tests = {test_of("a")};
  found.tests[0].slots = 64;
  EXPECT_EQ(plan_tasks(found, {}, 8).tasks[0].task.cpu, 8U);
}

using verbs::AuditPage;
using verbs::Sequence;
using verbs::TaskNumber;
using verbs::Verdict;

AuditPage good_audit() {
  return {verbs::RunState::kEnded,
          2,
          2,
          {{TaskNumber(1), Verdict::kPassed, Sequence(10), Sequence(12), 1, 0},
           {TaskNumber(2), Verdict::kFailed, Sequence(11), Sequence(15), 2, 1}}};
}

TEST(audit, a_consistent_run_passes_and_a_stale_or_duplicate_result_is_reported) {
  std::vector<runner::PastResult> results(2);
  results[0].test = "a";
  results[0].attempt_id = "3-1-10";
  results[1].test = "b";
  results[1].attempt_id = "3-2-11";
  EXPECT_EQ(check_audit(good_audit(), results), std::vector<std::string>());
  results[1].attempt_id = "3-2-9";
  EXPECT_EQ(check_audit(good_audit(), results).size(), 1U) << "an attempt that does not count";
  results[1] = results[0];
  EXPECT_EQ(check_audit(good_audit(), results).size(), 1U) << "a test that counts twice";
}

TEST(audit, finds_lost_and_doubled_tasks) {
  AuditPage lost = good_audit();
  lost.tasks.pop_back();
  EXPECT_FALSE(check_audit(lost, {}).empty());
  AuditPage doubled = good_audit();
  doubled.tasks[1].task = TaskNumber(1);
  EXPECT_FALSE(check_audit(doubled, {}).empty());
  AuditPage open = good_audit();
  open.tasks[1].verdict = Verdict::kNone;
  EXPECT_FALSE(check_audit(open, {}).empty());
  AuditPage counters = good_audit();
  counters.ended = 3;
  EXPECT_FALSE(check_audit(counters, {}).empty());
}

}  // namespace
}  // namespace quorate::worker
