// SPDX-License-Identifier: Apache-2.0
// Tests of how RemoteRunTracker follows a run on a cluster from its events.
#include "programs/runner/plan/tracker.h"

#include <gtest/gtest.h>

namespace quorate::runner {
namespace {

using State = TaskUpdate::State;

Instant at(int64_t millis) { return Instant() + Duration::millis(1'000'000 + millis); }

TaskUpdate runs(TaskPosition task, const std::string& worker, const std::string& attempt) {
  TaskUpdate update;
  update.task = task;
  update.state = State::kRunning;
  update.worker = worker;
  update.attempt_id = attempt;
  return update;
}

TaskUpdate ended(TaskPosition task, const std::string& worker, const std::string& attempt,
                 Outcome outcome, int64_t millis = 10) {
  TaskUpdate update = runs(task, worker, attempt);
  update.state = State::kEnded;
  update.report.emplace();
  update.report->outcome = outcome;
  update.report->duration = Duration::millis(millis);
  return update;
}

std::vector<WorkerState> workers(const std::vector<std::string>& names) {
  std::vector<WorkerState> all;
  for (const std::string& name : names) {
    all.push_back({name, 4, 1});
  }
  return all;
}

TEST(tracker, batched_tests_are_recorded_as_running_sequentially_in_one_worker_slot) {
  RemoteRunTracker tracker;
  for (const char* name : {"a", "b", "c", "d"}) {
    (void)tracker.add_task({name}, Duration::millis(10));
  }
  tracker.record_progress({runs(1, "w", "7-1-50"), runs(2, "w", "7-2-50"), runs(3, "w", "7-3-60")},
                          at(0));
  ASSERT_EQ(tracker.running().size(), 2U);
  EXPECT_EQ(tracker.running()[0].name, "a");
  EXPECT_EQ(tracker.running()[1].name, "c");
  tracker.record_progress(
      {ended(1, "w", "7-1-50", Outcome::kPassed), ended(2, "w", "7-2-50", Outcome::kPassed),
       ended(3, "w", "7-3-60", Outcome::kPassed)},
      at(20));
  const auto& records = tracker.ledger().records();
  EXPECT_EQ(records[0].attempts[0].slot, 0U);
  EXPECT_EQ(records[1].attempts[0].slot, 0U);
  EXPECT_EQ(records[2].attempts[0].slot, 1U);
  EXPECT_EQ(records[1].attempts[0].started_at - records[0].attempts[0].started_at,
            Duration::millis(10));
  EXPECT_FALSE(tracker.is_complete());
  // This task ends without a start event.
  tracker.record_progress({ended(4, "w", "7-4-70", Outcome::kPassed, 5)}, at(30));
  EXPECT_EQ(records[3].attempts[0].started_at, at(25));
  EXPECT_TRUE(tracker.is_complete());
  EXPECT_EQ(tracker.expected_remaining(at(30)), Duration());
}

TEST(tracker, a_stopped_run_records_the_files_that_did_not_run) {
  RemoteRunTracker tracker;
  for (const char* file : {"a.py", "b.py", "c.py"}) {
    (void)tracker.add_task({}, {}, file);
  }
  TaskUpdate whole = ended(1, "w", "7-1-50", Outcome::kPassed);
  TestResultRecord& record = whole.records.emplace_back();
  record.name = "a.py::test";
  record.is_done = true;
  record.attempts.resize(1);
  TaskUpdate cancelled = runs(2, "w", "7-2-60");
  cancelled.state = State::kEnded;
  tracker.record_progress({whole, cancelled}, at(0));
  tracker.record_not_run({"d.py"});
  std::string rest;
  for (const TestResultRecord& each : tracker.ledger().records()) {
    rest += each.is_done ? "" : each.name + " ";
  }
  EXPECT_EQ(rest, "b.py c.py d.py ");
  EXPECT_EQ(tracker.ledger().records().size(), 4U);
}

TEST(tracker, a_result_that_is_reported_repeatedly_counts_once) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"a"}, {});
  tracker.record_progress({ended(1, "w", "7-1-50", Outcome::kPassed)}, at(0));
  tracker.record_progress(
      {ended(1, "w", "7-1-50", Outcome::kFailed), ended(9, "w", "7-9-50", Outcome::kFailed)},
      at(1));
  EXPECT_EQ(tracker.ledger().done_count(), 1U);
  EXPECT_EQ(tracker.ledger().failures(), 0U);
}

TEST(tracker, the_record_of_a_flaky_test_names_the_worker_on_which_it_failed) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"a"}, {});
  TaskUpdate update = ended(1, "build-1", "7-1-60", Outcome::kPassed);
  Attempt failure;
  failure.report.outcome = Outcome::kFailed;
  failure.worker = "build-3";
  update.failures = {failure};
  tracker.record_progress({update}, at(0));
  const TestResultRecord& record = tracker.ledger().records()[0];
  EXPECT_TRUE(record.is_flaky());
  EXPECT_EQ(record.attempts[0].worker, "build-3");
  EXPECT_EQ(record.attempts[1].attempt_id, "7-1-60");
}

TEST(tracker, a_vanished_worker_is_reported_as_lost_only_if_it_was_running_tests) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"a"}, {});
  EXPECT_TRUE(tracker.update_workers(workers({"idle", "busy"}), at(0)).empty());
  EXPECT_EQ(tracker.slots(), 8U);
  tracker.record_progress({runs(1, "busy", "7-1-50")}, at(0));
  const auto lost = tracker.update_workers({}, at(5));
  ASSERT_EQ(lost.size(), 1U);
  EXPECT_EQ(lost[0], std::pair(std::string("busy"), size_t{1}));
  EXPECT_TRUE(tracker.update_workers({}, at(6)).empty()) << "it is reported once";
  ASSERT_EQ(tracker.workers().size(), 1U);
  EXPECT_EQ(tracker.workers()[0].lost_at, at(5));
  EXPECT_TRUE(tracker.update_workers(workers({"busy"}), at(7)).empty());
  EXPECT_FALSE(tracker.workers()[0].is_lost) << "it came back";
}

TEST(tracker, a_worker_is_reported_as_lost_even_if_its_test_was_already_reassigned) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"a"}, {});
  (void)tracker.add_task({"b"}, {});
  (void)tracker.update_workers(workers({"v", "w"}), at(0));
  tracker.record_progress({runs(1, "w", "7-1-50"), ended(2, "v", "7-2-50", Outcome::kPassed)},
                          at(1));
  tracker.record_progress({runs(1, "v", "7-1-60")}, at(5));
  const auto lost = tracker.update_workers(workers({"v"}), at(6));
  ASSERT_EQ(lost.size(), 1U);
  EXPECT_EQ(lost[0], std::pair(std::string("w"), size_t{1}));
}

TEST(tracker, a_task_may_consist_of_several_tests) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"setup", "uses it"}, {});
  (void)tracker.add_task({}, {});
  TaskUpdate group = ended(1, "w", "7-1-50", Outcome::kFailed);
  for (const char* name : {"setup", "uses it"}) {
    TestResultRecord& record = group.records.emplace_back();
    record.name = name;
    record.is_done = true;
    record.attempts.resize(1);
    record.attempts[0].started_at = Instant() + Duration::millis(3);
  }
  group.records[1].attempts[0].report.outcome = Outcome::kFailed;
  TaskUpdate file = ended(2, "w", "7-2-60", Outcome::kLost);
  file.name = "tests/test_a.py";
  tracker.record_progress({group, file}, at(0));
  EXPECT_TRUE(tracker.is_complete());
  ASSERT_EQ(tracker.ledger().records().size(), 3U);
  EXPECT_FALSE(tracker.ledger().records()[0].has_failed());
  EXPECT_TRUE(tracker.ledger().records()[1].has_failed());
  EXPECT_EQ(tracker.ledger().records()[2].name, "tests/test_a.py");
  EXPECT_EQ(tracker.ledger().count(Outcome::kLost), 1U);
}

TEST(tracker, a_cancelled_test_has_no_result) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"a"}, {});
  TaskUpdate update = runs(1, "w", "7-1-50");
  tracker.record_progress({update}, at(0));
  update.state = State::kEnded;
  tracker.record_progress({update}, at(1));
  EXPECT_TRUE(tracker.running().empty());
  EXPECT_FALSE(tracker.is_complete());
  EXPECT_FALSE(tracker.ledger().records()[0].is_done);
}

}  // namespace
}  // namespace quorate::runner
