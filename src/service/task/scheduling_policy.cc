// SPDX-License-Identifier: Apache-2.0
#include "service/task/scheduling_policy.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "base/limits.h"
#include "base/prng.h"
#include "service/task/worker_matching.h"

namespace quorate::service::task {
namespace {

// Short tasks are leased in batches, which a worker can run in one process. This is the maximum
// expected duration of a batch. With longer batches, one worker could still be busy long after the
// others have finished the run.
constexpr Duration kBatchDurationMax = Duration::seconds(1);
// The lower bound for a batch's target duration. Each batch starts a process, so shorter batches
// would spend too much of their time on startup.
constexpr Duration kBatchDurationMin = Duration::millis(20);
// Batches are sized so that the remaining work of a run yields this many batches per processor.
// They thus get shorter towards the end of the run.
constexpr uint64_t kBatchesPerProcessor = 4;
// The maximum number of tasks of unknown duration in one batch. It is low because they may be slow.
constexpr uint64_t kUnestimatedTasksMax = 64;
// A random 64-bit number is below this threshold with probability 1/16. In that case the scheduler
// picks a random run, regardless of priority, so that no run starves.
constexpr uint64_t kRandomPickThreshold = UINT64_MAX / 16;
// The maximum number of tasks that are examined to fill a batch. The candidates are the tasks that
// directly follow the batch's first task in the run.
constexpr uint64_t kBatchCandidatesMax = 256;
// The maximum total size of the tasks in one batch. Batches are added to a response until its size
// exceeds kScanBytesMax. So kScanBytesMax plus one batch must fit into a network frame.
constexpr size_t kBatchBytesMax = limits::kScanBytesMax / 2;

// may_have_work() cannot yield, and one query may call it for a thousand workers.
constexpr uint64_t kQuickSearchStepsMax = 1'000;

// Returns the cost of fits_when_idle() and fits_now(), which compare each name that a task needs
// with each name that the worker has.
uint64_t match_cost(const Worker& worker, const Requirements& requirements) {
  constexpr uint64_t kComparisonsPerStep = 8;
  const uint64_t comparisons = (requirements.labels.size() + 1) * worker.record->labels.size() +
                               requirements.slots.size() * worker.record->slots.size() * 2;
  return 1 + requirements.locks.size() + requirements.slots.size() +
         comparisons / kComparisonsPerStep;
}

// A shape is a distinct set of task requirements, which many runs may share. The search first finds
// the shapes that the worker satisfies, so that each is checked once instead of once per run.
class CandidateSearch {
 public:
  CandidateSearch(const SchedulerIndex& scheduler, const Worker& worker, uint64_t& steps,
                  uint64_t steps_max)
      : scheduler_(scheduler),
        pool_(*worker.pool),
        worker_(worker),
        steps_(steps),
        steps_max_(steps_max) {
    if (worker.record->draining || pool_.run_queue.empty()) {
      return;
    }
    for (auto at = pool_.requirement_classes.begin();
         at != pool_.requirement_classes.end() && !is_exhausted(); ++at) {
      const auto& [key, requirement_class] = *at;
      if (requirement_class.waiting > 0 && fits_when_idle(worker, requirement_class.requirements) &&
          fits_now(pool_, worker, requirement_class.requirements)) {
        matching_classes_.emplace_hint(matching_classes_.end(), key, &requirement_class);
      }
      charge_steps(requirement_class.waiting > 0
                       ? match_cost(worker, requirement_class.requirements) + key.size() / 32
                       : 1);
    }
  }

  [[nodiscard]] std::optional<ChosenTask> best_task() {
    if (matching_classes_.empty()) {
      return std::nullopt;
    }
    // A hash of the attempt counter serves as a random number that is the same on all replicas.
    const uint64_t random = mix64(scheduler_.totals().attempts);
    const uint64_t skipped = random < kRandomPickThreshold ? random % pool_.run_queue.size() : 0;
    auto run_key_it = std::next(pool_.run_queue.begin(), static_cast<ptrdiff_t>(skipped));
    charge_steps(skipped / 4);
    for (size_t runs_left = pool_.run_queue.size(); runs_left > 0; --runs_left) {
      if (const std::optional<ChosenTask> choice =
              best_task_in(scheduler_.runs().at(run_key_it->run))) {
        return choice;
      }
      run_key_it = std::next(run_key_it) == pool_.run_queue.end() ? pool_.run_queue.begin()
                                                                  : std::next(run_key_it);
    }
    return std::nullopt;
  }

  // Returns true if there is a task, or the search has run out of steps. Unlike best_task(), this
  // function does not visit the runs that have no fitting shape.
  [[nodiscard]] bool may_have_runnable_task() {
    return is_exhausted() || std::ranges::any_of(matching_classes_, [this](const auto& entry) {
             return std::ranges::any_of(entry.second->runs, [&](RunNumber number) {
               charge_steps(2 + entry.first.size() / 32);
               return has_runnable_task(scheduler_.runs().at(number), *entry.second) ||
                      is_exhausted();
             });
           });
  }

 private:
  void charge_steps(uint64_t steps) {
    steps_ += steps;
    scheduler_.yields().add(steps);
  }

  [[nodiscard]] bool is_exhausted() const { return steps_ >= steps_max_; }

  [[nodiscard]] bool has_runnable_task(const Run& run, const RequirementClass& requirement_class) {
    return run.is_queued && !has_refused_run(run, worker_) &&
           std::ranges::any_of(run.wait_queues.at(requirement_class.key), [&](const auto& tasks) {
             return may_run_on_worker(run, requirement_class, tasks.first);
           });
  }

  // A failed task is retried on the same worker only if the search finds no other that could run
  // it.
  [[nodiscard]] bool may_run_on_worker(const Run& run, const RequirementClass& requirement_class,
                                       std::string_view avoided_worker) {
    charge_steps(1);
    size_t workers_left = avoided_worker == worker_.name ? limits::kTaskRetryCandidatesMax : 0;
    for (auto at = pool_.workers.begin();
         at != pool_.workers.end() && workers_left > 0 && !is_exhausted(); ++at, --workers_left) {
      const Worker& other = at->second;
      charge_steps(match_cost(other, requirement_class.requirements));
      if (&other != &worker_ && !other.record->draining && !has_refused_run(run, other) &&
          fits_when_idle(other, requirement_class.requirements)) {
        return false;
      }
    }
    return true;
  }

  [[nodiscard]] std::optional<ChosenTask> best_task_in(const Run& run) {
    std::optional<TaskSortKey> best_key;
    ChosenTask choice = {.run = run.number};
    for (const auto& [key, queue] : run.wait_queues) {
      charge_steps(2);
      const auto found = matching_classes_.find(key);
      if (found == matching_classes_.end() || has_refused_run(run, worker_)) {
        continue;
      }
      for (const auto& [avoided_worker, tasks] : queue) {
        if (may_run_on_worker(run, *found->second, avoided_worker) &&
            (!best_key.has_value() || *tasks.begin() < *best_key)) {
          best_key = *tasks.begin();
          choice = {run.number, best_key->task, found->second, avoided_worker.empty()};
        }
      }
    }
    if (!best_key.has_value()) {
      return std::nullopt;
    }
    return choice;
  }

  const SchedulerIndex& scheduler_;
  const Pool& pool_;
  const Worker& worker_;
  uint64_t& steps_;
  const uint64_t steps_max_;
  std::map<std::string_view, const RequirementClass*> matching_classes_;
};

}  // namespace

std::optional<ChosenTask> choose_task(const SchedulerIndex& scheduler, const Worker& worker,
                                      uint64_t& steps, uint64_t steps_max) {
  const std::optional<ChosenTask> choice =
      CandidateSearch(scheduler, worker, steps, steps_max).best_task();
  if (!choice.has_value() && steps < steps_max) {
    worker.change_count_when_idle = worker.pool->change_count;
  }
  return choice;
}

// Thousands of idle workers may be checked after each log entry, so a negative result is cached
// until the pool changes. A search that is too long for this function is left to the worker's next
// LeaseTasks command, which can yield, and which caches its result too.
bool may_have_work(const SchedulerIndex& scheduler, const Worker& worker) {
  if (worker.change_count_when_idle == worker.pool->change_count) {
    return false;
  }
  uint64_t steps = 0;
  const bool may_have_task =
      CandidateSearch(scheduler, worker, steps, kQuickSearchStepsMax).may_have_runnable_task();
  worker.change_count_when_idle = may_have_task ? 0 : worker.pool->change_count;
  return may_have_task;
}

// Builds a batch from the chosen task and the tasks that follow it in the run. Consecutive tasks
// tend to share expensive setup.
std::vector<TaskNumber> build_batch(const SchedulerIndex& scheduler, const ChosenTask& choice,
                                    size_t max) {
  std::vector<TaskNumber> batch = {choice.task};
  if (choice.requirement_class->requirements.family.empty() || !choice.is_first_attempt) {
    return batch;
  }
  const Run& run = scheduler.runs().at(choice.run);
  const std::set<TaskSortKey>& queue =
      run.wait_queues.find(choice.requirement_class->key)->second.find("")->second;
  const uint64_t target_batch_count = kBatchesPerProcessor * std::max<uint64_t>(run.pool->cpu, 1);
  const Duration duration_max =
      std::clamp(run.record->expected_remaining / static_cast<int64_t>(target_batch_count),
                 kBatchDurationMin, kBatchDurationMax);
  const uint64_t unestimated_max =
      std::clamp<uint64_t>(run.waiting / target_batch_count, 1, kUnestimatedTasksMax);
  const Submit::Task first = scheduler.task_of(run, choice.task).spec;
  Duration total_duration = first.expected_duration;
  size_t bytes = first.name.size() + first.payload.size();
  uint64_t unestimated = total_duration == Duration() ? 1 : 0;
  const uint64_t end = std::min(run.record->tasks, choice.task.value() + kBatchCandidatesMax);
  for (TaskNumber next = choice.task.next(); next.value() <= end && batch.size() < max; ++next) {
    const Submit::Task task = scheduler.task_of(run, next).spec;
    total_duration = total_duration + task.expected_duration;
    bytes += task.name.size() + task.payload.size();
    if (task.expected_duration == Duration()) {
      ++unestimated;
    }
    if (task.family != choice.requirement_class->requirements.family ||
        total_duration > duration_max || bytes > kBatchBytesMax || unestimated > unestimated_max) {
      break;
    }
    if (task.priority == first.priority && queue.contains(TaskSortKey::of(next, task))) {
      batch.push_back(next);
    }
  }
  return batch;
}

size_t lease_response_bytes(const SchedulerIndex& scheduler, const AttemptId& attempt,
                            std::set<RunNumber>& runs) {
  const size_t bytes =
      scheduler.table().find(task_key(attempt.run, attempt.task, TaskRecordKind::kSpec))->size();
  if (runs.insert(attempt.run).second) {
    return bytes + scheduler.table()
                       .find(run_key(RecordKind::kSharedData, attempt.run))
                       .value_or("")
                       .size();
  }
  return bytes;
}

NewLeases leases_after(const SchedulerIndex& scheduler, const Worker& worker, Sequence after) {
  std::map<uint64_t, std::pair<RunNumber, Sequence>> new_batches;
  for (const auto& [key, batch] : worker.batches) {
    if (batch.lease_number > after.value()) {
      new_batches.emplace(batch.lease_number, key);
    }
  }
  NewLeases leased = {.last_lease = after.value()};
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (const auto& [lease, key] : new_batches) {
    if (bytes > limits::kScanBytesMax) {
      break;
    }
    leased.last_lease = lease;
    for (const TaskNumber task : worker.batches.at(key).tasks) {
      if (!scheduler.is_stopping({key.first, task, key.second})) {
        leased.attempts.push_back({key.first, task, key.second});
        bytes += lease_response_bytes(scheduler, leased.attempts.back(), runs);
      }
    }
  }
  return leased;
}

LeaseResult make_lease_result(const SchedulerIndex& scheduler, const NewLeases& leases) {
  LeaseResult result{.last_lease_sequence = Sequence(leases.last_lease)};
  std::set<RunNumber> seen;
  for (const AttemptId& attempt : leases.attempts) {
    const Run& run = scheduler.runs().at(attempt.run);
    const Task task = scheduler.task_of(run, attempt.task);
    result.tasks.push_back({attempt, task.spec.name, task.spec.payload, task.task_status.tries - 1,
                            task.spec.time_limit, task.task_status.has_locks});
    if (seen.insert(attempt.run).second) {
      const auto shared_data =
          scheduler.table().find(run_key(RecordKind::kSharedData, attempt.run));
      result.runs.push_back(
          {attempt.run, run.record->name, shared_data.value_or(std::string_view())});
    }
  }
  return result;
}

}  // namespace quorate::service::task
