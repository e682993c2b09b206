// SPDX-License-Identifier: Apache-2.0
// Tests of the task machine with the largest amounts of work, data and time that clients may use.
#include "service/task/limits.h"

#include <gtest/gtest.h>

#include <ctime>
#include <string>
#include <vector>

#include "service/task/state.h"

namespace quorate::service::task {
namespace {

// Reports that every worker sent its last heartbeat `silence` ago.
class AllSilent final : public HeartbeatView {
 public:
  explicit AllSilent(Duration silence) : silence_(silence) {}
  [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override { return silence_; }

 private:
  const Duration silence_;
};

class TaskLimitsTest : public ::testing::Test {
 protected:
  explicit TaskLimitsTest(const State::Options& options = {}) : state(options) {}
  void TearDown() override { state.check_invariants(); }

  template <class V>
  Result<typename V::Answer> apply(const V& verb) {
    ++context.index;
    const Answer answer = state.apply(verb, context);
    if (const Status* const refusal = std::get_if<Status>(&answer)) {
      return *refusal;
    }
    return std::get<typename V::Answer>(answer);
  }
  template <class V>
  typename V::Answer ask(const V& query) {
    return std::get<typename V::Answer>(state.query(query, context.at));
  }
  // Takes up to `limit` tasks, and reports `result` for each.
  void work(uint64_t limit, const TaskResult& result) {
    const LeaseResult lease_result =
        *apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = limit});
    std::vector<TaskResult> results;
    for (const LeasedTask& lease : lease_result.tasks) {
      results.push_back(result);
      results.back().attempt = lease.attempt;
    }
    EXPECT_EQ(apply(Report{.results = results})->dispositions.size(), limit);
  }
  // Applies due commands as the leader does.
  void run_due(Duration silence) {
    for (int steps = 0; state.next_due() <= context.at; ++steps) {
      ASSERT_LT(steps, 100);
      const ExpiryDecision step = state.expiry_decision(context.at, AllSilent(silence));
      if (step.command.empty()) {
        return;
      }
      ++context.index;
      (void)state.apply(*State::decode_command(step.command), context);
    }
  }
  static size_t bytes_of(const LeaseResult& result) {
    std::string bytes;
    State::encode_answer(result, bytes);
    return bytes.size();
  }

  State state;
  ApplyContext context{Stamp::from_millis(1'000'000), Index(1)};
};

class FullTaskMachineTest : public TaskLimitsTest {
 protected:
  FullTaskMachineTest() : TaskLimitsTest({.bytes_max = kBytesMax}) {}
  static constexpr uint64_t kBytesMax = 250'000;
  const std::string text = std::string(60'000, 'x');
};

TEST_F(TaskLimitsTest, a_lease_sets_has_locks_only_from_format_level_4_on) {
  const Submit::Task task = {.name = "t", .locks = {"l"}};
  ASSERT_TRUE(apply(Submit{.run = "r", .tasks = {task}}).ok());
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  // Each take lists no attempts, so the task is requeued and leased again.
  for (const int level : {3, 4}) {
    context.level = static_cast<uint8_t>(level);
    EXPECT_EQ(apply(LeaseTasks{.worker = "w"})->tasks.at(0).has_locks, level == 4);
  }
}

TEST_F(TaskLimitsTest, the_times_of_creation_and_end_are_recorded_only_from_format_level_5_on) {
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  for (const int level : {4, 5}) {
    context.level = static_cast<uint8_t>(level);
    const std::string run = std::to_string(level);
    const Stamp created_at = context.at;
    ASSERT_TRUE(apply(Submit{.run = run, .tasks = {{.name = "passes"}, {.name = "waits"}}}).ok());
    context.at = context.at + Duration::seconds(1);
    const AttemptId attempt = apply(LeaseTasks{.worker = "w"})->tasks.at(0).attempt;
    EXPECT_EQ(ask(ListResults{.run = run}).tasks.at(0).ended_at, Stamp());
    ASSERT_TRUE(apply(Report{.results = {{.attempt = attempt, .verdict = Verdict::kPassed}}}).ok());
    ASSERT_TRUE(apply(Cancel{.run = run}).ok());
    for (const TaskView& task : ask(ListResults{.run = run}).tasks) {
      EXPECT_EQ(task.created_at, level == 5 ? created_at : Stamp());
      EXPECT_EQ(task.ended_at, level == 5 ? context.at : Stamp());
    }
  }
}

TEST_F(TaskLimitsTest, a_task_for_a_custom_worker_needs_level_5_and_avoids_command_workers) {
  const Submit submit = {
      .run = "r", .tasks = {{.name = "custom", .needs_custom_worker = true}, {.name = "any"}}};
  std::string bytes;
  EXPECT_EQ(write_verb<Command>(submit, bytes), 5);
  ASSERT_TRUE(apply(submit).ok());
  ASSERT_TRUE(apply(Register{.worker = "shell", .cpu = 2, .labels = {kCommandWorkerLabel}}).ok());
  const LeaseResult leased = *apply(LeaseTasks{.worker = "shell"});
  ASSERT_EQ(leased.tasks.size(), 1u);
  EXPECT_EQ(leased.tasks[0].name, "any");
  EXPECT_EQ(ask(ListResults{.run = "r"}).tasks.at(0).wait_reason.text,
            "the task has no command, and all workers can only run commands");
  ASSERT_TRUE(apply(Register{.worker = "own"}).ok());
  EXPECT_EQ(apply(LeaseTasks{.worker = "own"})->tasks.at(0).name, "custom");
}

// ---- runs ---------------------------------------------------------------------------------------

TEST_F(TaskLimitsTest, at_the_limit_of_runs_the_one_that_ended_first_is_dropped) {
  const auto exists = [this](std::string_view name) {
    return !std::holds_alternative<Status>(state.query(Info{.run = name}, context.at));
  };
  ASSERT_TRUE(apply(Configure{.run = "small"}).ok());
  for (int batch = 0; batch < 2; ++batch) {
    ASSERT_TRUE(
        apply(Submit{.run = "large", .tasks = std::vector<Submit::Task>(1'000, {.name = "t"})})
            .ok());
  }
  for (size_t number = 2; number < limits::kTaskRunsMax; ++number) {
    ASSERT_TRUE(apply(Configure{.run = std::to_string(number)}).ok());
  }
  EXPECT_EQ(apply(Configure{.run = "a"}).status().code(), Code::kQuotaExceeded);
  for (const std::string_view name : {"large", "small"}) {
    context.at = context.at + Duration::seconds(1);
    ASSERT_TRUE(apply(Cancel{.run = name}).ok());
    run_due({});
  }
  context.level = 2;
  EXPECT_EQ(apply(Configure{.run = "a"}).status().code(), Code::kQuotaExceeded);
  context.level = 3;
  EXPECT_FALSE(apply(Configure{.run = "tasks-closed-1"}).ok());
  EXPECT_TRUE(apply(Configure{.run = "2"}).ok());
  EXPECT_TRUE(exists("large")) << "only a new run takes its place";

  EXPECT_TRUE(apply(Submit{.run = "a", .tasks = {{.name = "t"}}}).ok());
  EXPECT_TRUE(!exists("large") && exists("small"));
  EXPECT_TRUE(apply(Configure{.run = "b"}).ok());
  EXPECT_FALSE(exists("small"));
  run_due({});
  EXPECT_EQ(apply(Configure{.run = "c"}).status().code(), Code::kQuotaExceeded);
  const TaskStats stats = ask(Stats{});
  EXPECT_EQ(stats.runs, limits::kTaskRunsMax);
  EXPECT_EQ(stats.counts, TaskCounts{.waiting = 1});
}

// ---- time ---------------------------------------------------------------------------------------

TEST_F(TaskLimitsTest, the_mean_of_the_longest_durations_does_not_overflow) {
  constexpr Duration kLongest = Duration::millis(limits::kTtlMillisMax);
  ASSERT_TRUE(apply(Register{.worker = "w", .cpu = 8}).ok());
  ASSERT_TRUE(apply(Submit{.run = "r",
                           .tasks = std::vector<Submit::Task>(4, {.name = "t"}),
                           .settings = {.suite = "s"}})
                  .ok());
  work(4, {.verdict = Verdict::kPassed, .duration = kLongest});
  const HistoryPage page = ask(History{.suite = "s"});
  ASSERT_EQ(page.tests.size(), 1u);
  EXPECT_EQ(page.tests[0].runs, 4u);
  EXPECT_EQ(page.tests[0].expected_duration, kLongest);
}

// Ending the first run removes its tasks' deadlines. The command therefore gets further through the
// due work than the leader checked for worker heartbeats.
TEST_F(TaskLimitsTest, a_backlog_of_due_work_does_not_make_a_worker_count_as_lost) {
  ASSERT_TRUE(apply(Register{.worker = "w", .cpu = 1'000}).ok());
  ASSERT_TRUE(apply(Submit{.run = "first",
                           .tasks = std::vector<Submit::Task>(500, {.name = "t"}),
                           .settings = {.time_limit = Duration::seconds(1),
                                        .retries = 1,
                                        .backoff = Duration::seconds(2)}})
                  .ok());
  work(500, {.verdict = Verdict::kFailed});
  for (int run = 0; run < 600; ++run) {
    const std::string name = "run " + std::to_string(run);
    ASSERT_TRUE(apply(Configure{name, kDefaultPool, {.time_limit = Duration::seconds(3)}}).ok());
  }
  context.at = context.at + Duration::seconds(20);
  run_due(Duration::millis(100));
  EXPECT_EQ(ask(Stats{}).workers, 1u);
  EXPECT_EQ(ask(Info{.run = "run 599"}).outcome, RunOutcome::kTimedOut);
}

TEST_F(TaskLimitsTest, a_task_still_times_out_after_its_lost_worker_registers_again) {
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  ASSERT_TRUE(
      apply(Submit{.run = "r", .tasks = {{.name = "t", .time_limit = Duration::seconds(30)}}})
          .ok());
  const AttemptId attempt =
      apply(LeaseTasks{.worker = "w", .request_number = 1})->tasks.at(0).attempt;
  context.at = context.at + Duration::seconds(11);
  run_due(Duration::seconds(11));
  ASSERT_EQ(ask(Stats{}).workers, 0u);
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  ASSERT_TRUE(
      apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = 0, .held_attempts = {attempt}})
          .ok());
  ASSERT_EQ(ask(Info{.run = "r"}).counts.running, 1u);
  context.at = context.at + Duration::seconds(80);
  run_due(Duration());
  EXPECT_EQ(ask(Info{.run = "r"}).counts.running, 0u);
  EXPECT_EQ(ask(Info{.run = "r"}).counts.failed, 1u);
}

// ---- work: a long command blocks all others -----------------------------------------------------

TEST_F(TaskLimitsTest, the_work_of_one_command_is_limited_across_all_runs) {
  const auto cancelled = [&] { return ask(Stats{}).counts.cancelled; };
  for (const std::string_view run : {"a", "b", "c"}) {
    const std::vector<Submit::Task> tasks(2'000, {.name = "t"});
    ASSERT_TRUE(apply(Submit{.run = run, .tasks = tasks}).ok());
  }
  for (const std::string_view run : {"a", "b", "c"}) {
    ASSERT_TRUE(apply(Cancel{.run = run}).ok());
  }
  EXPECT_EQ(cancelled(), 3'000u);
  for (uint64_t steps = 4; steps <= 6; ++steps) {
    EXPECT_EQ(state.next_due(), Stamp()) << "the rest is due at once";
    ASSERT_TRUE(apply(RunDue{.through = context.at, .limit = limits::kExpireItemsMax}).ok());
    EXPECT_EQ(cancelled(), steps * limits::kTasksPerCommandMax);
  }
}

TEST_F(TaskLimitsTest, a_lease_request_compares_a_limited_number_of_requirements) {
  std::vector<std::string> locks;
  for (int number = 0; number < 1'000; ++number) {
    locks.push_back("lock " + std::to_string(number));
  }
  Submit submit{.run = "r"};
  for (const std::string& lock : locks) {
    submit.tasks.push_back({.name = "t", .locks = {lock}});
  }
  ASSERT_TRUE(apply(submit).ok());
  ASSERT_TRUE(apply(Register{.worker = "w", .cpu = 10'000}).ok());
  for (uint64_t number = 1; number <= 3; ++number) {
    const LeaseResult result = *apply(
        LeaseTasks{.worker = "w", .request_number = number, .limit = limits::kTasksPerWorkerMax});
    EXPECT_EQ(result.tasks.size(), limits::kTaskRequirementChecksMax / locks.size());
  }
}

// The next two tests compare the CPU times of two commands, so the speed of the machine does not
// matter. Each bound is ten times what the command needs.
TEST_F(TaskLimitsTest, finishing_tasks_costs_no_more_than_submitting_their_dependents) {
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  const std::vector<Submit::Task> first(limits::kTaskDependenciesMax, {.name = "build", .cpu = 0});
  ASSERT_TRUE(apply(Submit{.run = "r", .tasks = first}).ok());
  ASSERT_EQ(
      apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = first.size()})->tasks.size(),
      first.size());
  Submit::Task follower = {.name = "test"};
  for (uint64_t number = 1; number <= first.size(); ++number) {
    follower.after.emplace_back(number);
  }
  const std::clock_t begin = std::clock();
  for (int part = 0; part < 4; ++part) {
    ASSERT_TRUE(apply(Submit{.run = "r", .tasks = std::vector(100, follower)}).ok());
  }
  const std::clock_t submitted = std::clock();
  ASSERT_TRUE(apply(Cancel{.run = "r"}).ok());
  EXPECT_LT(std::clock() - submitted, 3 * (submitted - begin));
}

TEST_F(TaskLimitsTest, the_cost_of_a_lease_request_does_not_grow_with_the_used_slots) {
  std::vector<std::string> names;
  for (size_t at = 0; at < limits::kTaskRequirementsMax; ++at) {
    names.push_back("slot" + std::to_string(at));
  }
  Register worker = {.worker = "w"};
  Submit::Task task = {.name = "t", .cpu = 0};
  for (const std::string& name : names) {
    worker.slots.push_back({name, 1'000});
    task.slots.push_back({name, 1});
  }
  ASSERT_TRUE(apply(worker).ok());
  const std::clock_t begin = std::clock();
  ASSERT_TRUE(apply(Submit{.run = "r", .tasks = std::vector(1'000, task)}).ok());
  const std::clock_t submitted = std::clock();
  ASSERT_EQ(apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = 1'000})->tasks.size(),
            1'000u);
  EXPECT_LT(std::clock() - submitted, 100 * (submitted - begin));
}

// A replica restored from a snapshot must count the same followers against the limit. The invariant
// check compares the two counts.
TEST_F(TaskLimitsTest, dependents_of_a_cancelled_task_are_counted_after_a_restart) {
  ASSERT_TRUE(apply(Submit{.run = "r", .tasks = {{.name = "long"}, {.name = "fails"}}}).ok());
  const Submit::Task follower = {
      .name = "t", .after = {TaskNumber(1)}, .after_success = {TaskNumber(2)}};
  ASSERT_TRUE(apply(Submit{.run = "r", .tasks = {follower}}).ok());
  ASSERT_TRUE(apply(Cancel{.run = "r", .tasks = {TaskNumber(2)}}).ok());
}

// ---- answers: an answer must fit into a frame between two nodes ---------------------------------

TEST_F(TaskLimitsTest, a_lease_response_with_large_task_payloads_stays_within_the_size_limit) {
  const std::string text(limits::kTaskPayloadBytesMax, 'x');
  const Submit::Task task = {
      .name = "t", .payload = text, .family = "f", .expected_duration = Duration::micros(100)};
  ASSERT_TRUE(apply(Register{.worker = "w"}).ok());
  for (int part = 0; part < 4; ++part) {
    ASSERT_TRUE(apply(Submit{.run = "r", .tasks = std::vector<Submit::Task>(60, task)}).ok());
  }
  const LeaseResult result =
      *apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = limits::kTasksPerWorkerMax});
  EXPECT_GT(result.tasks.size(), 1u);
  EXPECT_LE(bytes_of(result), limits::kEntryBytesMax);
}

TEST_F(TaskLimitsTest, the_shared_payloads_of_many_runs_fit_into_a_response) {
  const std::string text(limits::kTaskSharedBytesMax, 'x');
  const auto submit = [&](const std::string& run) {
    return apply(Submit{.run = run, .tasks = {{.name = "t"}}, .settings = {.shared_data = text}})
        .ok();
  };
  for (int run = 0; run < 100; ++run) {
    ASSERT_TRUE(submit("run " + std::to_string(run)));
  }
  ASSERT_TRUE(apply(Register{.worker = "w", .cpu = 1'000}).ok());
  const LeaseResult result =
      *apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = limits::kTasksPerWorkerMax});
  EXPECT_GT(result.tasks.size(), 1u);
  EXPECT_LE(bytes_of(result), limits::kEntryBytesMax);

  ASSERT_TRUE(apply(LeaseTasks{.worker = "w", .request_number = 2, .limit = 0, .push = true}).ok());
  const LeaseResult next = ask(FetchAssigned{.worker = "w"});
  EXPECT_GT(next.tasks.size(), 1u);
  EXPECT_LE(bytes_of(next), limits::kEntryBytesMax);
}

// ---- memory -------------------------------------------------------------------------------------

TEST_F(FullTaskMachineTest, a_result_is_accepted_but_its_output_is_dropped) {
  ASSERT_TRUE(apply(Register{.worker = "w", .cpu = 10}).ok());
  ASSERT_TRUE(
      apply(Submit{.run = "r", .tasks = std::vector<Submit::Task>(10, {.name = "t"})}).ok());
  work(10, {.verdict = Verdict::kFailed, .message = "why", .output = text, .output_size = 70'000});
  EXPECT_EQ(ask(Info{.run = "r"}).counts.failed, 10u);
  EXPECT_LE(ask(Stats{}).bytes, kBytesMax);
  const TaskPage page = ask(ListResults{.run = "r", .details = true});
  ASSERT_EQ(page.tasks.size(), 10u);
  EXPECT_EQ(page.tasks.front().result.output, text);
  EXPECT_EQ(page.tasks.back().result.output, "");
  EXPECT_EQ(page.tasks.back().result.output_size, 70'000u);
  EXPECT_EQ(page.tasks.back().result.message, "why");
}

TEST_F(FullTaskMachineTest, shared_payloads_are_refused) {
  const SettingsUpdate plan = {.shared_data = text};
  for (const std::string_view run : {"a", "b", "c", "d"}) {
    ASSERT_TRUE(apply(Configure{.run = run, .settings = plan}).ok());
  }
  EXPECT_EQ(apply(Configure{.run = "e", .settings = plan}).status().code(), Code::kQuotaExceeded);
  EXPECT_EQ(apply(Submit{.run = "e", .tasks = {{.name = "t"}}, .settings = plan}).status().code(),
            Code::kQuotaExceeded);
  EXPECT_EQ(ask(Stats{}).runs, 4u) << "a refusal changes nothing";
  EXPECT_TRUE(apply(Configure{.run = "a", .settings = plan}).ok()) << "it takes no more room";
}

}  // namespace
}  // namespace quorate::service::task
