// SPDX-License-Identifier: Apache-2.0
#include "service/task/choice.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "base/limits.h"
#include "base/prng.h"
#include "service/task/fit.h"

namespace quorate::service::task {
namespace {

// Short tasks are leased in batches, which a worker can run in one process. This is the maximum
// expected duration of a batch. With longer batches, one worker could still be busy long after the
// others have finished the run.
constexpr Duration kBatchDurationMax = Duration::seconds(1);
// The lower bound for a batch's target duration. Each batch starts a process, so shorter batches
// would spend too much of their time on startup.
constexpr Duration kBatchLeast = Duration::millis(20);
// Batches are sized so that the remaining work of a run yields this many batches per processor.
// They thus get shorter towards the end of the run.
constexpr uint64_t kShares = 4;
// The maximum number of tasks of unknown duration in one batch. It is low because they may be slow.
constexpr uint64_t kUnknownMax = 64;
// A random 64-bit number is below this threshold with probability 1/16. In that case the scheduler
// picks a random run, regardless of priority, so that no run starves.
constexpr uint64_t kRandomPickThreshold = UINT64_MAX / 16;
// The maximum number of tasks that are examined to fill a batch. The candidates are the tasks that
// directly follow the batch's first task in the run.
constexpr uint64_t kNeighboursMax = 256;
// The maximum total size of the tasks in one batch. Batches are added to a response until its size
// exceeds kScanBytesMax. So kScanBytesMax plus one batch must fit into a network frame.
constexpr size_t kBatchBytesMax = limits::kScanBytesMax / 2;

// may_have_work() cannot yield, and one query may call it for a thousand workers.
constexpr uint64_t kQuickSearchStepsMax = 1'000;

// Returns the cost of could_fit() and fits_now(), which compare each name that a task needs with
// each name that the worker has.
uint64_t fit_steps(const Worker& worker, const Requirements& needs) {
  constexpr uint64_t kComparisonsPerStep = 8;
  const uint64_t comparisons = (needs.labels.size() + 1) * worker.record->labels.size() +
                               needs.slots.size() * worker.record->slots.size() * 2;
  return 1 + needs.locks.size() + needs.slots.size() + comparisons / kComparisonsPerStep;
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
    if (worker.record->draining || pool_.order.empty()) {
      return;
    }
    for (auto at = pool_.shapes.begin(); at != pool_.shapes.end() && !is_exhausted(); ++at) {
      const auto& [key, shape] = *at;
      if (shape.waiting > 0 && could_fit(worker, shape.needs) &&
          fits_now(pool_, worker, shape.needs)) {
        fitting_.emplace_hint(fitting_.end(), key, &shape);
      }
      count(shape.waiting > 0 ? fit_steps(worker, shape.needs) + key.size() / 32 : 1);
    }
  }

  [[nodiscard]] std::optional<ChosenTask> first() {
    if (fitting_.empty()) {
      return std::nullopt;
    }
    // A hash of the attempt counter serves as a random number that is the same on all replicas.
    const uint64_t random = mix64(scheduler_.totals().attempts);
    const uint64_t skipped = random < kRandomPickThreshold ? random % pool_.order.size() : 0;
    auto turn = std::next(pool_.order.begin(), static_cast<ptrdiff_t>(skipped));
    count(skipped / 4);
    for (size_t left = pool_.order.size(); left > 0; --left) {
      if (const std::optional<ChosenTask> choice = first_in(scheduler_.runs().at(turn->run))) {
        return choice;
      }
      turn = std::next(turn) == pool_.order.end() ? pool_.order.begin() : std::next(turn);
    }
    return std::nullopt;
  }

  // Returns true if there is a task, or the search has run out of steps. Unlike first(), this
  // function does not visit the runs that have no fitting shape.
  [[nodiscard]] bool may_have_any() {
    return is_exhausted() || std::ranges::any_of(fitting_, [this](const auto& entry) {
             return std::ranges::any_of(entry.second->runs, [&](RunNumber number) {
               count(2 + entry.first.size() / 32);
               return has_task_in(scheduler_.runs().at(number), *entry.second) || is_exhausted();
             });
           });
  }

 private:
  void count(uint64_t steps) {
    steps_ += steps;
    scheduler_.yields().add(steps);
  }

  [[nodiscard]] bool is_exhausted() const { return steps_ >= steps_max_; }

  [[nodiscard]] bool has_task_in(const Run& run, const RequirementClass& shape) {
    return run.stands && !is_unfit(run, worker_) &&
           std::ranges::any_of(run.lines.at(shape.key),
                               [&](const auto& turns) { return may_try(run, shape, turns.first); });
  }

  // A failed task is retried on the same worker only if the search finds no other that could run
  // it.
  [[nodiscard]] bool may_try(const Run& run, const RequirementClass& shape,
                             std::string_view avoided) {
    count(1);
    size_t left = avoided == worker_.name ? limits::kTaskOthersSeenMax : 0;
    for (auto at = pool_.workers.begin(); at != pool_.workers.end() && left > 0 && !is_exhausted();
         ++at, --left) {
      const Worker& other = at->second;
      count(fit_steps(other, shape.needs));
      if (&other != &worker_ && !other.record->draining && !is_unfit(run, other) &&
          could_fit(other, shape.needs)) {
        return false;
      }
    }
    return true;
  }

  [[nodiscard]] std::optional<ChosenTask> first_in(const Run& run) {
    std::optional<TaskSortKey> first;
    ChosenTask choice = {.run = run.number};
    for (const auto& [key, line] : run.lines) {
      count(2);
      const auto found = fitting_.find(key);
      if (found == fitting_.end() || is_unfit(run, worker_)) {
        continue;
      }
      for (const auto& [avoided, turns] : line) {
        if (may_try(run, *found->second, avoided) &&
            (!first.has_value() || *turns.begin() < *first)) {
          first = *turns.begin();
          choice = {run.number, first->task, found->second, avoided.empty()};
        }
      }
    }
    if (!first.has_value()) {
      return std::nullopt;
    }
    return choice;
  }

  const SchedulerIndex& scheduler_;
  const Pool& pool_;
  const Worker& worker_;
  uint64_t& steps_;
  const uint64_t steps_max_;
  std::map<std::string_view, const RequirementClass*> fitting_;
};

}  // namespace

std::optional<ChosenTask> choose(const SchedulerIndex& scheduler, const Worker& worker,
                                 uint64_t& steps, uint64_t steps_max) {
  const std::optional<ChosenTask> choice =
      CandidateSearch(scheduler, worker, steps, steps_max).first();
  if (!choice.has_value() && steps < steps_max) {
    worker.idle_at = worker.pool->changes;
  }
  return choice;
}

// Thousands of idle workers may be checked after each log entry, so a negative result is cached
// until the pool changes. A search that is too long for this function is left to the worker's next
// LeaseTasks command, which can yield, and which caches its result too.
bool may_have_work(const SchedulerIndex& scheduler, const Worker& worker) {
  if (worker.idle_at == worker.pool->changes) {
    return false;
  }
  uint64_t steps = 0;
  const bool may_have =
      CandidateSearch(scheduler, worker, steps, kQuickSearchStepsMax).may_have_any();
  worker.idle_at = may_have ? 0 : worker.pool->changes;
  return may_have;
}

// Builds a batch from the chosen task and the tasks that follow it in the run. Consecutive tasks
// tend to share expensive setup.
std::vector<TaskNumber> batch_of(const SchedulerIndex& scheduler, const ChosenTask& choice,
                                 size_t max) {
  std::vector<TaskNumber> batch = {choice.task};
  if (choice.shape->needs.family.empty() || !choice.is_fresh) {
    return batch;
  }
  const Run& run = scheduler.runs().at(choice.run);
  const std::set<TaskSortKey>& line = run.lines.find(choice.shape->key)->second.find("")->second;
  const uint64_t shares = kShares * std::max<uint64_t>(run.pool->cpu, 1);
  const Duration longest = std::clamp(run.record->expected_left / static_cast<int64_t>(shares),
                                      kBatchLeast, kBatchDurationMax);
  const uint64_t unknown_max = std::clamp<uint64_t>(run.waiting / shares, 1, kUnknownMax);
  const Submit::Task first = scheduler.task_of(run, choice.task).spec;
  Duration length = first.expected;
  size_t bytes = first.name.size() + first.payload.size();
  uint64_t unknown = length == Duration() ? 1 : 0;
  const uint64_t end = std::min(run.record->tasks, choice.task.value() + kNeighboursMax);
  for (TaskNumber next = choice.task.next(); next.value() <= end && batch.size() < max; ++next) {
    const Submit::Task task = scheduler.task_of(run, next).spec;
    length = length + task.expected;
    bytes += task.name.size() + task.payload.size();
    if (task.expected == Duration()) {
      ++unknown;
    }
    if (task.family != choice.shape->needs.family || length > longest || bytes > kBatchBytesMax ||
        unknown > unknown_max) {
      break;
    }
    if (line.contains(TaskSortKey::of(next, task.expected))) {
      batch.push_back(next);
    }
  }
  return batch;
}

size_t leased_bytes(const SchedulerIndex& scheduler, const AttemptId& attempt,
                    std::set<RunNumber>& runs) {
  const size_t bytes =
      scheduler.table().find(task_key(attempt.run, attempt.task, TaskRecordKind::kSpec))->size();
  if (runs.insert(attempt.run).second) {
    return bytes +
           scheduler.table().find(run_key(RecordKind::kShared, attempt.run)).value_or("").size();
  }
  return bytes;
}

NewLeases leased_after(const SchedulerIndex& scheduler, const Worker& worker, Sequence after) {
  std::map<uint64_t, std::pair<RunNumber, Sequence>> fresh;
  for (const auto& [key, batch] : worker.batches) {
    if (batch.lease > after.value()) {
      fresh.emplace(batch.lease, key);
    }
  }
  NewLeases leased = {.last = after.value()};
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (const auto& [lease, key] : fresh) {
    if (bytes > limits::kScanBytesMax) {
      break;
    }
    leased.last = lease;
    for (const TaskNumber task : worker.batches.at(key).tasks) {
      if (!scheduler.is_stopping({key.first, task, key.second})) {
        leased.tasks.push_back({key.first, task, key.second});
        bytes += leased_bytes(scheduler, leased.tasks.back(), runs);
      }
    }
  }
  return leased;
}

LeaseResult taken_of(const SchedulerIndex& scheduler, const NewLeases& leases) {
  LeaseResult taken{.last = Sequence(leases.last)};
  std::set<RunNumber> seen;
  for (const AttemptId& attempt : leases.tasks) {
    const Run& run = scheduler.runs().at(attempt.run);
    const Task task = scheduler.task_of(run, attempt.task);
    taken.tasks.push_back({attempt, task.spec.name, task.spec.payload, task.task_status.tries - 1,
                           task.spec.time_limit});
    if (seen.insert(attempt.run).second) {
      const auto shared = scheduler.table().find(run_key(RecordKind::kShared, attempt.run));
      taken.runs.push_back({attempt.run, run.record->name, shared.value_or(std::string_view())});
    }
  }
  return taken;
}

}  // namespace quorate::service::task
