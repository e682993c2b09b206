// SPDX-License-Identifier: Apache-2.0
// Compares the task machine with a simple model: a list of tasks, which is searched for every
// request.
#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <string>
#include <tuple>
#include <vector>

#include "base/prng.h"
#include "service/task/state.h"

namespace quorate::service::task {
namespace {

constexpr uint64_t kRetries = 1;
const std::map<std::string, uint64_t> kCpuOfWorkers = {{"a", 3}, {"b", 2}};

struct Entry {
  uint64_t number = 0;
  uint64_t cpu = 1;
  Duration expected = {};
  std::string lock = {};
  std::vector<uint64_t> after = {};
  bool needs_success = false;  // the tasks in `after` must pass
  TaskState state = TaskState::kWaiting;
  Verdict verdict = Verdict::kNone;
  uint64_t failures = 0;
  std::string worker = {};  // the worker of the latest attempt
  AttemptId attempt = {};
};

class Model {
 public:
  [[nodiscard]] bool has_ended(uint64_t number) const {
    return tasks.at(number - 1).state == TaskState::kEnded;
  }
  [[nodiscard]] bool is_free(const Entry& entry) const {
    return std::all_of(entry.after.begin(), entry.after.end(),
                       [this](uint64_t other) { return has_ended(other); });
  }
  // Repeats until nothing changes, because other tasks may depend on a task that will not run.
  void end_the_doomed() {
    for (bool goes_on = true; goes_on;) {
      goes_on = false;
      for (Entry& entry : tasks) {
        const bool is_doomed =
            entry.state == TaskState::kWaiting && entry.needs_success &&
            std::any_of(entry.after.begin(), entry.after.end(), [this](uint64_t other) {
              return has_ended(other) && !is_success(tasks.at(other - 1).verdict);
            });
        if (is_doomed) {
          entry.state = TaskState::kEnded;
          entry.verdict = Verdict::kNotRun;
          goes_on = true;
        }
      }
    }
  }

  [[nodiscard]] uint64_t used_by(const std::string& worker) const {
    uint64_t used = 0;
    for (const Entry& entry : tasks) {
      used += entry.state == TaskState::kRunning && entry.worker == worker ? entry.cpu : 0;
    }
    return used;
  }
  [[nodiscard]] bool may_run(const Entry& entry, const std::string& worker) const {
    const std::string other = worker == "a" ? "b" : "a";
    const bool is_locked = std::any_of(tasks.begin(), tasks.end(), [&entry](const Entry& each) {
      return each.state == TaskState::kRunning && !each.lock.empty() && each.lock == entry.lock;
    });
    const bool should_avoid = entry.worker == worker && !entry.attempt.token.none() &&
                              entry.cpu <= kCpuOfWorkers.at(other);
    return entry.state == TaskState::kWaiting && is_free(entry) && !is_locked && !should_avoid &&
           used_by(worker) + entry.cpu <= kCpuOfWorkers.at(worker);
  }
  // Returns null if there is no task for this worker.
  [[nodiscard]] Entry* next_for(const std::string& worker) {
    Entry* best = nullptr;
    const auto rank = [](const Entry& entry) {
      return std::tuple(entry.expected > Duration(), -entry.expected.nanos(), entry.number);
    };
    for (Entry& entry : tasks) {
      if (may_run(entry, worker) && (best == nullptr || rank(entry) < rank(*best))) {
        best = &entry;
      }
    }
    return best;
  }

  void record_result(Entry& entry, Verdict verdict) {
    entry.failures += is_failure(verdict) ? 1 : 0;
    const bool again =
        verdict == Verdict::kLost || (is_failure(verdict) && entry.failures <= kRetries);
    entry.state = again ? TaskState::kWaiting : TaskState::kEnded;
    entry.verdict = verdict;
    end_the_doomed();
  }

  std::vector<Entry> tasks;
};

class Walk {
 public:
  explicit Walk(uint64_t seed) : prng_(seed) {
    for (const auto& [worker, cpu] : kCpuOfWorkers) {
      (void)apply(Register{.worker = worker, .cpu = cpu});
    }
    (void)apply(Configure{.run = "r", .settings = {.retries = kRetries}});
  }

  void step() {
    switch (prng_.below(8)) {
      case 0: submit(); break;
      case 1:
      case 2:
      case 3: lease_tasks(prng_.bernoulli(1, 2) ? "a" : "b"); break;
      case 4:
      case 5: report(); break;
      case 6: give_back(); break;
      default:
        if (prng_.bernoulli(1, 4)) {
          lose(prng_.bernoulli(1, 2) ? "a" : "b");
        } else {
          report();
        }
        break;
    }
    state_.check_invariants();
    compare();
  }
  [[nodiscard]] uint64_t counted() const { return counted_; }

 private:
  Answer apply(const Command& command) { return state_.apply(command, {now_, ++index_}); }

  void submit() {
    Entry entry{.number = model_.tasks.size() + 1};
    entry.cpu = prng_.below(4);
    entry.expected = Duration::millis(static_cast<int64_t>(prng_.below(4)) * 100);
    entry.lock = prng_.bernoulli(1, 3) ? "l" : "";
    entry.needs_success = prng_.bernoulli(1, 2);
    Submit::Task task{.name = "t", .cpu = entry.cpu, .expected_duration = entry.expected};
    for (uint64_t other = 1; other < entry.number; ++other) {
      if (prng_.bernoulli(1, 2 * entry.number)) {
        entry.after.push_back(other);
        (entry.needs_success ? task.after_success : task.after)
            .emplace_back(static_cast<uint32_t>(other));
      }
    }
    if (!entry.lock.empty()) {
      task.locks = {entry.lock};
    }
    ASSERT_EQ(std::get<SubmitResult>(apply(Submit{.run = "r", .tasks = {task}})).first_position,
              entry.number);
    model_.tasks.push_back(entry);
    model_.end_the_doomed();
  }

  void lease_tasks(const std::string& worker) {
    LeaseTasks command{.worker = worker};
    for (const Entry& entry : model_.tasks) {
      if (entry.state == TaskState::kRunning && entry.worker == worker) {
        command.held_attempts.push_back(entry.attempt);
      }
    }
    Entry* const expected = model_.next_for(worker);
    ASSERT_EQ(state_.ready_count(make_wait_key(kAwaitTasks, kDefaultPool, worker)),
              expected == nullptr ? 0u : 1u);
    const LeaseResult result = std::get<LeaseResult>(apply(command));
    ASSERT_EQ(result.tasks.size(), expected == nullptr ? 0u : 1u);
    if (expected != nullptr) {
      const AttemptId attempt = result.tasks.front().attempt;
      ASSERT_EQ(attempt.task.value(), expected->number);
      if (!expected->attempt.token.none()) {
        older_.push_back({expected->attempt, expected->verdict == Verdict::kLost});
      }
      expected->state = TaskState::kRunning;
      expected->verdict = Verdict::kNone;
      expected->worker = worker;
      expected->attempt = attempt;
    }
  }

  // Reports the latest attempt of a task, or a superseded one.
  void report() {
    const Verdict verdict = prng_.bernoulli(1, 3) ? Verdict::kFailed : Verdict::kPassed;
    if (!older_.empty() && prng_.bernoulli(1, 4)) {
      Older& older = older_[prng_.below(older_.size())];
      const ResultDisposition expected =
          older.is_open ? ResultDisposition::kSuperseded : ResultDisposition::kDuplicate;
      ASSERT_EQ(report(older.attempt, verdict), expected);
      older.is_open = false;
      return;
    }
    if (model_.tasks.empty()) {
      return;
    }
    Entry& entry = model_.tasks[prng_.below(model_.tasks.size())];
    if (entry.attempt.token.none()) {
      return;
    }
    const bool is_open = entry.state == TaskState::kRunning ||
                         (entry.state == TaskState::kWaiting && entry.verdict == Verdict::kLost);
    const ResultDisposition disposition = report(entry.attempt, verdict);
    if (!is_open) {
      ASSERT_EQ(disposition, ResultDisposition::kDuplicate);
      return;
    }
    model_.record_result(entry, verdict);
    ASSERT_EQ(disposition, entry.state == TaskState::kEnded ? ResultDisposition::kCounted
                                                            : ResultDisposition::kWillRetry);
    counted_ += disposition == ResultDisposition::kCounted ? 1 : 0;
  }
  ResultDisposition report(const AttemptId& attempt, Verdict verdict) {
    return std::get<ReportResult>(
               apply(Report{.results = {{.attempt = attempt, .verdict = verdict}}}))
        .dispositions.front();
  }

  // Hands back only first attempts. A transcript covers later ones.
  void give_back() {
    for (Entry& entry : model_.tasks) {
      const bool is_first = std::none_of(older_.begin(), older_.end(), [&](const Older& older) {
        return older.attempt.task == entry.attempt.task;
      });
      if (entry.state == TaskState::kRunning && is_first) {
        ASSERT_EQ(
            std::get<ReturnTasksResult>(apply(ReturnTasks{.attempts = {entry.attempt}})).count, 1u);
        entry.state = TaskState::kWaiting;
        entry.attempt = {};
        return;
      }
    }
  }

  void lose(const std::string& worker) {
    if (++losses_ >= limits::kTaskWorkerLossesMax) {
      return;
    }
    (void)apply(Leave{worker});
    (void)apply(Register{.worker = worker, .cpu = kCpuOfWorkers.at(worker)});
    for (Entry& entry : model_.tasks) {
      if (entry.state == TaskState::kRunning && entry.worker == worker) {
        model_.record_result(entry, Verdict::kLost);
      }
    }
  }

  void compare() {
    const TaskPage page = std::get<TaskPage>(state_.query(ListResults{.run = "r"}, now_));
    ASSERT_EQ(page.tasks.size(), model_.tasks.size());
    for (size_t at = 0; at < page.tasks.size(); ++at) {
      const Entry& entry = model_.tasks[at];
      const TaskState state = entry.state == TaskState::kWaiting && !model_.is_free(entry)
                                  ? TaskState::kBlocked
                                  : entry.state;
      ASSERT_EQ(page.tasks[at].state, state) << entry.number;
      ASSERT_EQ(page.tasks[at].result.verdict, entry.verdict) << entry.number;
    }
  }

  struct Older {
    AttemptId attempt = {};
    bool is_open = false;  // its result has not been reported
  };

  Prng prng_;
  State state_;
  Model model_;
  std::vector<Older> older_;
  Stamp now_ = Stamp::from_millis(1'000);
  Index index_;
  uint64_t losses_ = 0;
  uint64_t counted_ = 0;
};

TEST(task_model, the_state_machine_matches_the_model) {
  uint64_t counted = 0;
  for (uint64_t seed = 1; seed <= 60 && !::testing::Test::HasFatalFailure(); ++seed) {
    SCOPED_TRACE(seed);
    Walk walk(seed);
    for (int step = 0; step < 200 && !::testing::Test::HasFatalFailure(); ++step) {
      walk.step();
    }
    counted += walk.counted();
  }
  EXPECT_GT(counted, 300u);
}

}  // namespace
}  // namespace quorate::service::task
