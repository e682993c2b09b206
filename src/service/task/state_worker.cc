// SPDX-License-Identifier: Apache-2.0
// Workers: the tasks that they get, and what happens to those of a lost worker.
#include <algorithm>
#include <iterator>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "service/task/fit.h"
#include "service/task/state.h"

namespace quorate::service::task {
namespace {

// The longest duration of a batch, so that the end of a run does not have to wait long for one
// worker.
constexpr Duration kBatchMost = Duration::seconds(1);
// A shorter batch would take less time than the start of its process.
constexpr Duration kBatchLeast = Duration::millis(20);
// The rest of a run is divided into so many batches per processor.
constexpr uint64_t kShares = 4;
// Tasks without a recorded duration may be slow, so few of them share a batch.
constexpr uint64_t kUnknownMost = 64;
// One lease in sixteen goes to any run, regardless of priority, so that none waits forever.
constexpr uint64_t kChanceOfAny = UINT64_MAX / 16;
// The largest distance in the run between the first task of a batch and the others.
constexpr uint64_t kNeighboursMax = 256;
// The most data of the tasks of a batch. An answer ends with the batch that exceeds kScanBytesMax,
// and must fit into a frame between two nodes.
constexpr size_t kBatchBytesMax = limits::kScanBytesMax / 2;

Status no_such_worker() {
  return Status(Code::kNotFound, "there is no such worker: it was silent for too long, or left");
}

bool others_could_run(const Pool& pool, const Run& run, const Worker& worker, const Needs& needs) {
  size_t left = limits::kTaskOthersSeenMax;
  return std::any_of(pool.workers.begin(), pool.workers.end(), [&](const auto& entry) {
    if (left == 0) {
      return false;
    }
    --left;
    const Worker& other = entry.second;
    return &other != &worker && !other.record->draining && !is_unfit(run, other) &&
           could_fit(other, needs);
  });
}

}  // namespace

const Worker* State::find_worker(std::string_view pool, std::string_view name) const {
  const auto home = pools_.find(pool);
  if (home == pools_.end()) {
    return nullptr;
  }
  const auto found = home->second.workers.find(name);
  return found == home->second.workers.end() ? nullptr : &found->second;
}

Worker* State::find_worker(std::string_view pool, std::string_view name) {
  return const_cast<Worker*>(std::as_const(*this).find_worker(pool, name));
}

Result<const Worker*> State::find_instance(std::string_view pool, std::string_view name,
                                           Sequence instance) const {
  const Worker* const worker = find_worker(pool, name);
  if (worker == nullptr) {
    return no_such_worker();
  }
  if (!instance.none() && instance != worker->record->instance) {
    return Status(Code::kLeaseLost, "another process has registered as this worker since");
  }
  return worker;
}

Answer State::run(const Register& command, const Moment& moment) {
  const Worker* const before = find_worker(command.pool, command.worker);
  if (before == nullptr && workers_ >= limits::kTaskWorkersMax) {
    return Status(Code::kQuotaExceeded, "the group has as many workers as it may");
  }
  Pool& pool = pool_of(command.pool);
  const auto [place, is_new] = pool.workers.try_emplace(std::string(command.worker));
  Worker& worker = place->second;
  worker.name = place->first;
  const WorkerRecord old = *worker.record;
  pool.rooms.erase(worker.room());
  worker.record = OwnedVerb<WorkerRecord>({.instance = Sequence(moment.index.value()),
                                           .cpu = command.cpu,
                                           .memory = command.memory,
                                           .slots = command.slots,
                                           .labels = command.labels,
                                           .address = command.address,
                                           .lease = command.lease,
                                           .lease_end = old.lease_end,
                                           .draining = old.draining,
                                           .leases = std::max<uint64_t>(old.leases, 1),
                                           .done = old.done,
                                           .failed = old.failed,
                                           .registered_at = moment.at});
  workers_ += is_new ? 1 : 0;
  pool.cpu += command.cpu - old.cpu;
  extend(worker, pool, moment.at + command.lease);
  ++pool.changes;
  ++news_;
  return Registered{worker.record->instance};
}

void State::extend(Worker& worker, const Pool& pool, Stamp lease_end) {
  const std::string key = worker_key(pool.name, worker.name);
  if (worker.record->lease_end != Stamp()) {
    due_.remove(worker.record->lease_end, key);
  }
  worker.record->lease_end = lease_end;
  due_.add(lease_end, key);
  touch(worker, pool);
}

// ---- taking -------------------------------------------------------------------------------------

Answer State::run(const Take& command, const Moment& moment) {
  RETURN_IF_ERROR(find_instance(command.pool, command.worker, command.instance));
  Worker* const worker = find_worker(command.pool, command.worker);
  Pool& pool = pools_.find(command.pool)->second;
  extend(*worker, pool, moment.at + worker->record->lease);
  if (command.number < worker->record->last_take) {
    return Taken{};  // a later take has been answered: nobody listens to this one
  }
  worker->record->last_take = command.number;
  pool.rooms.erase(worker->room());
  worker->record->push = command.push;
  pool.use(*worker, worker->cpu_used);
  compare_held(command, *worker, moment);
  std::vector<Attempt> given;
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (uint64_t seen = 0; given.size() < command.limit && bytes < limits::kScanBytesMax &&
                          seen < limits::kTaskShapesSeenMax;
       seen += pool.shapes.size()) {
    const std::optional<Choice> choice = choose(pool, *worker);
    if (!choice.has_value()) {
      break;
    }
    for (const Attempt& attempt :
         lease_batch(pool, *choice, *worker, command.limit - given.size(), moment)) {
      bytes += leased_bytes(attempt, runs);
      given.push_back(attempt);
    }
  }
  const uint64_t last = command.push ? worker->record->leases : 0;
  push(command.pool, moment);
  save_touched();  // before the answer, which views the table
  return taken_of(given, last);
}

std::vector<Attempt> State::lease_batch(const Pool& pool, const Choice& choice, Worker& worker,
                                        size_t most, const Moment& moment) {
  Run& run = *find_run(choice.run);
  const Sequence token = next_sequence(run, moment);
  ++worker.record->leases;
  std::vector<Attempt> given;
  for (const TaskNumber task : batch_of(pool, choice, most)) {
    lease(run, task, worker, token, moment);
    given.push_back({run.number, task, token});
  }
  touch(run);
  touch(worker, pool);
  ++news_;
  return given;
}

// The workers with the most free processors come first. One that gets nothing now gets nothing
// later in the same entry either, because each lease only leaves less.
void State::push(std::string_view pool_name, const Moment& moment) {
  const auto found = pools_.find(pool_name);
  if (found == pools_.end() || found->second.order.empty() || found->second.rooms.empty()) {
    return;
  }
  const Pool& pool = found->second;
  const bool has_light = std::any_of(pool.shapes.begin(), pool.shapes.end(), [](const auto& each) {
    return each.second.waiting > 0 && each.second.needs.cpu == 0;
  });
  uint64_t left = limits::kTaskPushMax;
  uint64_t seen = 0;
  for (auto at = pool.rooms.begin(); at != pool.rooms.end() && left > 0 &&
                                     seen < limits::kTaskShapesSeenMax && !pool.order.empty();
       seen += pool.shapes.size()) {
    const Room room = *at;
    Worker& worker = *find_worker(pool_name, room.worker);
    if (worker.cpu_free() == 0 && !has_light) {
      return;  // nor have those behind it
    }
    const std::optional<Choice> choice =
        worker.batches.size() < limits::kTaskHeldMax ? choose(pool, worker) : std::nullopt;
    if (!choice.has_value()) {
      ++at;
      continue;
    }
    (void)lease_batch(pool, *choice, worker, limits::kTaskHeldMax, moment);
    --left;
    at = pool.rooms.lower_bound(room);
  }
}

// `held` has all attempts that the worker knows. The response with any other one was lost.
void State::compare_held(const Take& command, Worker& worker, const Moment& moment) {
  const std::set<Attempt> held(command.held.begin(), command.held.end());
  std::vector<Attempt> unheard;
  for (const auto& [key, batch] : worker.batches) {
    for (const TaskNumber task : batch.tasks) {
      if (const Attempt attempt{key.first, task, key.second};
          !held.contains(attempt) && !MUTANT(task_forgets_held)) {
        unheard.push_back(attempt);
      }
    }
  }
  for (const Attempt& attempt : unheard) {
    end_stopping(attempt, moment);
    if (give_back(attempt, moment)) {
      work(*find_run(attempt.run), moment);
    }
  }
  for (const Attempt& attempt : held) {
    if (has_run(command.pool, attempt.run)) {
      resume(attempt, worker, moment);
    }
  }
}

// When the cluster ends an attempt that began then, or zero. A worker ends a task at its time
// limit. If there is no result so long after that, the worker may be alive but unable to do it.
Stamp State::end_of_patience(const Submit::Task& task, Stamp started_at) {
  constexpr Duration kPatience = Duration::seconds(60);
  return task.time_limit == Duration() ? Stamp() : started_at + task.time_limit + kPatience;
}

// The worker was considered lost, and is back before another one has begun its task.
void State::resume(const Attempt& attempt, const Worker& worker, const Moment& moment) {
  Run* const run = find_run(attempt.run);
  if (run == nullptr || !has_task(*run, attempt.task)) {
    return;
  }
  const Task task = task_of(*run, attempt.task);
  const Course& course = task.course;
  if (course.state == TaskState::kEnded || course.last.token != attempt.token ||
      course.last.verdict != Verdict::kLost || course.last.worker != worker.name ||
      !fits_now(*run->pool, worker, parsed<Needs>(needs_key(task.spec)))) {
    return;
  }
  Course next = course;
  next.state = TaskState::kRunning;
  next.changed = next_sequence(*run, moment);
  next.until = end_of_patience(task.spec, next.last.started_at);
  next.last.verdict = Verdict::kNone;
  // The leases of a worker that was lost are counted from 1 again. Its next ones could have smaller
  // numbers than this one, and the verb next would leave them out.
  next.last.lease = worker.record->leases;
  change(*run, task, next);
  work(*run, moment);
}

// The task that this worker should run next, if there is one: of the first run in the order, and
// now and then of any run.
std::optional<State::Choice> State::choose(const Pool& pool, const Worker& worker) const {
  if (worker.record->draining || pool.order.empty()) {
    return std::nullopt;
  }
  std::vector<const Shape*> fitting;
  for (const auto& [key, shape] : pool.shapes) {
    if (shape.waiting > 0 && could_fit(worker, shape.needs) &&
        fits_now(pool, worker, shape.needs)) {
      fitting.push_back(&shape);
    }
  }
  const auto choose_in = [&](const Run& run) {
    std::optional<Turn> first;
    Choice choice = {.run = run.number};
    for (const Shape* const shape : fitting) {
      const auto line = run.lines.find(shape->key);
      if (line == run.lines.end() || is_unfit(run, worker)) {
        continue;
      }
      for (const auto& [avoided, turns] : line->second) {
        const bool may_try =
            avoided != worker.name || !others_could_run(pool, run, worker, shape->needs);
        if (may_try && (!first.has_value() || *turns.begin() < *first)) {
          first = *turns.begin();
          choice = {run.number, first->task, shape, avoided.empty()};
        }
      }
    }
    return first.has_value() ? std::optional(choice) : std::nullopt;
  };
  // The hashed number of leases is as good as a random number, and the same on each replica.
  const uint64_t chance = mix64(totals_.attempts);
  const uint64_t skipped = chance < kChanceOfAny ? chance % pool.order.size() : 0;
  auto turn = std::next(pool.order.begin(), static_cast<ptrdiff_t>(skipped));
  for (size_t left = fitting.empty() ? 0 : pool.order.size(); left > 0; --left) {
    if (const std::optional<Choice> choice = choose_in(runs_.at(turn->run))) {
      return choice;
    }
    turn = std::next(turn) == pool.order.end() ? pool.order.begin() : std::next(turn);
  }
  return std::nullopt;
}

// Returns the chosen task and later ones that may share a process with it, because neighbours share
// expensive preparations.
std::vector<TaskNumber> State::batch_of(const Pool& pool, const Choice& choice, size_t most) const {
  std::vector<TaskNumber> batch = {choice.task};
  if (choice.shape->needs.family.empty() || !choice.is_fresh) {
    return batch;
  }
  const Run& run = runs_.at(choice.run);
  const std::set<Turn>& line = run.lines.find(choice.shape->key)->second.find("")->second;
  const uint64_t shares = kShares * std::max<uint64_t>(pool.cpu, 1);
  const Duration longest =
      std::clamp(run.record->expected_left / static_cast<int64_t>(shares), kBatchLeast, kBatchMost);
  const uint64_t unknown_most = std::clamp<uint64_t>(run.waiting / shares, 1, kUnknownMost);
  const Submit::Task first = task_of(run, choice.task).spec;
  Duration length = first.expected;
  size_t bytes = first.name.size() + first.payload.size();
  uint64_t unknown = length == Duration() ? 1 : 0;
  const uint64_t end = std::min(run.record->tasks, choice.task.value() + kNeighboursMax);
  for (TaskNumber next = choice.task.next(); next.value() <= end && batch.size() < most; ++next) {
    const Submit::Task task = task_of(run, next).spec;
    length = length + task.expected;
    bytes += task.name.size() + task.payload.size();
    unknown += task.expected == Duration() ? 1 : 0;
    if (task.family != choice.shape->needs.family || length > longest || bytes > kBatchBytesMax ||
        unknown > unknown_most) {
      break;
    }
    if (line.contains(Turn::of(next, task.expected))) {
      batch.push_back(next);
    }
  }
  return batch;
}

// The bytes of a task in an answer, with what its run shares if it is the first one of that run.
size_t State::leased_bytes(const Attempt& attempt, std::set<RunNumber>& runs) const {
  const size_t bytes = table_.find(task_key(attempt.run, attempt.task, Part::kSpec))->size();
  return runs.insert(attempt.run).second
             ? bytes + table_.find(run_key(Kind::kShared, attempt.run)).value_or("").size()
             : bytes;
}

Taken State::taken_of(const std::vector<Attempt>& attempts, uint64_t last) const {
  Taken taken{.last = Sequence(last)};
  std::set<RunNumber> seen;
  for (const Attempt& attempt : attempts) {
    const Run& run = runs_.at(attempt.run);
    const Task task = task_of(run, attempt.task);
    taken.tasks.push_back(
        {attempt, task.spec.name, task.spec.payload, task.course.tries - 1, task.spec.time_limit});
    if (seen.insert(attempt.run).second) {
      const auto shared = table_.find(run_key(Kind::kShared, attempt.run));
      taken.runs.push_back({attempt.run, run.record->name, shared.value_or(std::string_view())});
    }
  }
  return taken;
}

// ---- giving back, reporting, leaving ------------------------------------------------------------

Answer State::run(const Return& command, const Moment& moment) {
  Returned returned;
  std::set<RunNumber> runs;
  for (const Attempt& attempt : command.attempts) {
    if (!has_run(command.pool, attempt.run)) {
      continue;
    }
    end_stopping(attempt, moment);
    const std::string worker(course_of(attempt.run, attempt.task).last.worker);
    if (!give_back(attempt, moment)) {
      continue;
    }
    ++returned.count;
    Run& run = *find_run(attempt.run);
    if (command.unfit && runs.insert(attempt.run).second) {
      const Sequence instance = run.pool->workers.find(worker)->second.record->instance;
      run.unfit[worker] = instance;
      table_.put(unfit_key(run.number, worker),
                 encoded(UnfitRecord{instance, worker + ": " + std::string(command.reason)}));
    }
    work(run, moment);
  }
  return returned;
}

Answer State::run(const Report& command, const Moment& moment) {
  Reported reported;
  reported.fates.reserve(command.results.size());
  for (const TaskResult& result : command.results) {
    reported.fates.push_back(has_run(command.pool, result.attempt.run) ? report(result, moment)
                                                                       : Fate::kUnknown);
  }
  return reported;
}

Answer State::run(const Drain& command, const Moment&) {
  Worker* const worker = find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  worker->record->draining = !command.undo;
  Pool& pool = pools_.find(command.pool)->second;
  ++pool.changes;
  touch(*worker, pool);
  ++news_;
  return Drained{worker->running()};
}

Answer State::run(const Leave& command, const Moment& moment) {
  if (find_worker(command.pool, command.worker) == nullptr) {
    return no_such_worker();
  }
  return Left{remove_worker(command.pool, command.worker, moment)};
}

// Other workers run its tasks; returns the number of these tasks.
uint64_t State::remove_worker(std::string_view pool_name, std::string_view name,
                              const Moment& moment) {
  Pool& pool = pools_.find(pool_name)->second;
  Worker& worker = pool.workers.find(name)->second;
  std::vector<Attempt> lost;
  for (const auto& [key, batch] : worker.batches) {
    for (const TaskNumber task : batch.tasks) {
      lost.push_back({key.first, task, key.second});
    }
  }
  for (const Attempt& attempt : lost) {
    Run& run = *find_run(attempt.run);
    if (run.stopping.contains({attempt.task, attempt.token})) {
      end_stopping(attempt, moment);
      continue;
    }
    const Task task = task_of(run, attempt.task);
    Try result = task.course.last;
    result.verdict = Verdict::kLost;
    (void)settle(run, task, result, moment);
    work(run, moment);
  }
  steps_left_ -= std::min<uint64_t>(steps_left_, lost.size());
  const std::string key = worker_key(pool.name, worker.name);
  pool.rooms.erase(worker.room());
  due_.remove(worker.record->lease_end, key);
  pool.cpu -= worker.record->cpu;
  std::erase_if(touched_workers_, [&](const auto& touched) { return touched.first == &worker; });
  pool.workers.erase(pool.workers.find(name));
  --workers_;
  table_.erase(key);
  ++pool.changes;
  ++news_;
  forget_if_unused(pool);
  return lost.size();
}

}  // namespace quorate::service::task
