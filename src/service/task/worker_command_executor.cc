// SPDX-License-Identifier: Apache-2.0
#include "service/task/worker_command_executor.h"

#include <algorithm>
#include <set>
#include <utility>

#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::service::task {

// Registers a worker. If the name is already registered, the new process inherits the task attempts
// of the old process. The new process lists the attempts that it really has in its first LeaseTasks
// command, and the other inherited attempts are then requeued.
Answer WorkerCommandExecutor::run(const Register& command, const ApplyContext& context) {
  const Worker* const before = scheduler_.find_worker(command.pool, command.worker);
  if (before == nullptr && scheduler_.workers() >= limits::kTaskWorkersMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of workers");
  }
  Worker& worker = scheduler_.find_or_make_worker(command.pool, command.worker);
  Pool& pool = *worker.pool;
  const WorkerRecord old = *worker.record;
  pool.rooms.erase(worker.room());
  worker.record = OwnedVerb<WorkerRecord>({.instance = Sequence(context.index.value()),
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
                                           .registered_at = context.at,
                                           .status = command.status,
                                           .attributes = command.attributes});
  pool.cpu += command.cpu - old.cpu;
  extend(worker, context.at + command.lease);
  ++pool.changes;
  scheduler_.bump_wake_count();
  return RegisterResult{worker.record->instance};
}

Answer WorkerCommandExecutor::run(const UpdateStatus& command, const ApplyContext& context) {
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  WorkerRecord record = *worker->record;
  record.status = command.status.value_or(record.status);
  for (const WorkerAttribute& given : command.attributes) {
    std::erase_if(record.attributes, [&](const auto& old) { return old.name == given.name; });
    record.attributes.push_back(given);
  }
  if (const FieldError error = attributes_error(record.attributes); error.code != Code::kOk) {
    return Status(error.code, std::string(error.text));
  }
  worker->record = OwnedVerb<WorkerRecord>(record);
  extend(*worker, context.at + record.lease);
  return UpdateStatusResult{record.draining};
}

void WorkerCommandExecutor::extend(Worker& worker, Stamp lease_end) {
  const std::string key = worker_key(worker.pool->name, worker.name);
  if (worker.record->lease_end != Stamp()) {
    due_.remove(worker.record->lease_end, key);
  }
  worker.record->lease_end = lease_end;
  due_.add(lease_end, key);
  scheduler_.touch(worker);
}

// ---- leasing tasks to workers -------------------------------------------------------------------

Result<NewLeases> WorkerCommandExecutor::lease_tasks(const LeaseTasks& command,
                                                     const ApplyContext& context) {
  RETURN_IF_ERROR(scheduler_.find_instance(command.pool, command.worker, command.instance));
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  Pool& pool = *worker->pool;
  extend(*worker, context.at + worker->record->lease);
  if (command.number < worker->record->last_take) {
    return NewLeases{};  // a stale request: the worker has already sent a later take
  }
  worker->record->last_take = command.number;
  pool.rooms.erase(worker->room());
  worker->record->push = command.push;
  pool.use(*worker, worker->cpu_used);
  compare_held(command, *worker, context);
  std::vector<AttemptId> given;
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (uint64_t seen = 0; given.size() < command.limit && bytes < limits::kScanBytesMax &&
                          seen < limits::kTaskShapesSeenMax && may_search();
       seen += pool.shapes.size()) {
    const std::optional<ChosenTask> choice =
        choose(scheduler_, *worker, search_steps_, limits::kTaskSearchStepsHardMax);
    if (!choice.has_value()) {
      break;
    }
    for (const AttemptId& attempt :
         lease_batch(*choice, *worker, command.limit - given.size(), context)) {
      bytes += leased_bytes(scheduler_, attempt, runs);
      given.push_back(attempt);
    }
  }
  const uint64_t last = command.push ? worker->record->leases : 0;
  push(command.pool, context);
  return NewLeases{std::move(given), last};
}

std::vector<AttemptId> WorkerCommandExecutor::lease_batch(const ChosenTask& choice, Worker& worker,
                                                          size_t max, const ApplyContext& context) {
  Run& run = *scheduler_.find_run(choice.run);
  const Sequence token = run.next_sequence(context);
  ++worker.record->leases;
  std::vector<AttemptId> given;
  // Nothing may yield between the two readings, because a snapshot also adds to the table's steps.
  const uint64_t before = table_.steps();
  const std::vector<TaskNumber> batch = batch_of(scheduler_, choice, max);
  const uint64_t steps = table_.steps() - before;
  search_steps_ += steps + batch.size() * TaskLifecycle::kChangeSteps;
  scheduler_.yields().add(steps);
  for (const TaskNumber task : batch) {
    tasks_.lease(run, task, worker, token, context);
    given.push_back({run.number, task, token});
  }
  scheduler_.touch(run);
  scheduler_.touch(worker);
  scheduler_.bump_wake_count();
  return given;
}

// Leases waiting tasks to the pool's workers, beginning with the worker that has the most free
// processors. One pass is enough: leasing only uses up tasks and resources, so a worker that gets
// nothing now would get nothing in a second pass.
void WorkerCommandExecutor::push(std::string_view pool_name, const ApplyContext& context) {
  const Pool* const found = scheduler_.find_pool(pool_name);
  if (found == nullptr || found->order.empty() || found->rooms.empty()) {
    return;
  }
  const Pool& pool = *found;
  // A task that needs no processor can still go to a worker whose processors are all busy.
  const bool has_light = std::any_of(pool.shapes.begin(), pool.shapes.end(), [](const auto& each) {
    return each.second.waiting > 0 && each.second.needs.cpu == 0;
  });
  scheduler_.yields().add(pool.shapes.size() / 4);
  uint64_t left = limits::kTaskPushMax;
  uint64_t seen = 0;
  for (auto at = pool.rooms.begin();
       at != pool.rooms.end() && left > 0 && seen < limits::kTaskShapesSeenMax &&
       !pool.order.empty() && may_search();
       seen += pool.shapes.size()) {
    scheduler_.yields().add(4);
    const FreeCapacityKey room = *at;
    Worker& worker = *scheduler_.find_worker(pool_name, room.worker);
    if (worker.cpu_free() == 0 && !has_light) {
      return;  // the workers are sorted, so the rest have no free processor either
    }
    const uint64_t held = worker.running();
    std::optional<ChosenTask> choice;
    if (std::max<uint64_t>(held, worker.batches.size()) < limits::kTaskHeldMax) {
      choice = choose(scheduler_, worker, search_steps_, limits::kTaskSearchStepsHardMax);
    }
    if (!choice.has_value()) {
      ++at;
      continue;
    }
    (void)lease_batch(*choice, worker, limits::kTaskHeldMax - held, context);
    --left;
    at = pool.rooms.lower_bound(room);  // the lease has changed this worker's position in `rooms`
  }
}

// Reconciles the worker's recorded attempts with the list that the worker has sent. If a recorded
// attempt is missing from the list, the worker never received it, and the task is requeued. If the
// list has an attempt that the cluster had declared lost, that attempt is resumed.
void WorkerCommandExecutor::compare_held(const LeaseTasks& command, Worker& worker,
                                         const ApplyContext& context) {
  const std::set<AttemptId> held(command.held.begin(), command.held.end());
  for (const AttemptId& attempt : worker.attempts()) {
    if (held.contains(attempt) || MUTANT(task_forgets_held)) {
      continue;
    }
    end_stopping(attempt, context);
    if (tasks_.give_back(attempt, context)) {
      runs_.work(*scheduler_.find_run(attempt.run), context);
    }
  }
  for (const AttemptId& attempt : held) {
    if (scheduler_.has_run(command.pool, attempt.run) &&
        tasks_.resume(*scheduler_.find_run(attempt.run), attempt, worker, context)) {
      runs_.work(*scheduler_.find_run(attempt.run), context);
    }
  }
}

// ---- returning tasks, reporting results, removing workers ---------------------------------------

Answer WorkerCommandExecutor::run(const ReturnTasks& command, const ApplyContext& context) {
  ReturnTasksResult returned;
  std::set<RunNumber> runs;
  for (const AttemptId& attempt : command.attempts) {
    if (!scheduler_.has_run(command.pool, attempt.run)) {
      continue;
    }
    end_stopping(attempt, context);
    const std::string worker(scheduler_.task_status_of(attempt.run, attempt.task).last.worker);
    if (!tasks_.give_back(attempt, context)) {
      continue;
    }
    ++returned.count;
    Run& run = *scheduler_.find_run(attempt.run);
    if (command.unfit && runs.insert(attempt.run).second) {
      const Sequence instance = run.pool->workers.find(worker)->second.record->instance;
      run.unfit[worker] = instance;
      table_.put(unfit_key(run.number, worker),
                 encoded(UnfitWorkerRecord{instance, worker + ": " + std::string(command.reason)}));
    }
    runs_.work(run, context);
  }
  return returned;
}

Answer WorkerCommandExecutor::run(const Report& command, const ApplyContext& context) {
  ReportResult reported;
  reported.dispositions.reserve(command.results.size());
  for (const TaskResult& result : command.results) {
    reported.dispositions.push_back(report(command.pool, result, context));
  }
  return reported;
}

ResultDisposition WorkerCommandExecutor::report(std::string_view pool, const TaskResult& result,
                                                const ApplyContext& context) {
  if (!scheduler_.has_run(pool, result.attempt.run)) {
    return ResultDisposition::kUnknown;
  }
  end_stopping(result.attempt, context);
  // If a client has dropped the run, end_stopping() may just have deleted the Run object.
  Run* const run = scheduler_.find_run(result.attempt.run);
  if (run == nullptr || !has_task(*run, result.attempt.task)) {
    return ResultDisposition::kUnknown;
  }
  const ResultDisposition disposition = tasks_.report(*run, result, context);
  if (disposition == ResultDisposition::kCounted || disposition == ResultDisposition::kRepeated) {
    runs_.work(*run, context);
  }
  return disposition;
}

void WorkerCommandExecutor::end_stopping(const AttemptId& attempt, const ApplyContext& context) {
  Run* const run = scheduler_.find_run(attempt.run);
  if (run != nullptr && tasks_.end_stopping(*run, attempt)) {
    runs_.work(*run, context);
  }
}

Answer WorkerCommandExecutor::run(const Drain& command, const ApplyContext&) {
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  worker->record->draining = !command.undo;
  ++worker->pool->changes;
  scheduler_.touch(*worker);
  scheduler_.bump_wake_count();
  return DrainResult{worker->running()};
}

Answer WorkerCommandExecutor::run(const Leave& command, const ApplyContext& context) {
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  return LeaveResult{remove(*worker, context)};
}

void WorkerCommandExecutor::run_due(Worker& worker, const RenewedLeases& renewed,
                                    const ApplyContext& context) {
  const std::string key = worker_key(worker.pool->name, worker.name);
  const auto lease_end = renewed.end_of(key, worker.record->lease, context.at);
  if (lease_end.has_value() && !MUTANT(task_ignores_heartbeats)) {
    extend(worker, *lease_end);
    return;
  }
  lost_workers_ = {lost_workers_.count + 1, std::string(worker.name),
                   std::string(worker.pool->name)};
  remove(worker, context);
}

// Removes the worker, requeues its tasks unless they were cancelled, and returns how many tasks it
// had. A task may become cancelled during the loop: the loss of one task can fail the whole run,
// which cancels the run's other tasks.
uint64_t WorkerCommandExecutor::remove(Worker& worker, const ApplyContext& context) {
  const std::vector<AttemptId> lost = worker.attempts();
  for (const AttemptId& attempt : lost) {
    Run& run = *scheduler_.find_run(attempt.run);
    if (!tasks_.end_stopping(run, attempt)) {
      tasks_.lose(run, attempt.task, context);
    }
    runs_.work(run, context);
  }
  runs_.spend(lost.size());
  due_.remove(worker.record->lease_end, worker_key(worker.pool->name, worker.name));
  scheduler_.forget(worker);
  scheduler_.bump_wake_count();
  return lost.size();
}

bool WorkerCommandExecutor::restore(const ParsedTableKey& parts, std::string_view record) {
  WorkerRecord stored;
  if (!read_value(record, stored) || stored.lease_end == Stamp::never()) {
    return false;
  }
  Worker& worker = scheduler_.find_or_make_worker(parts.pool, parts.name);
  worker.record = OwnedVerb<WorkerRecord>(stored);
  worker.pool->cpu += stored.cpu;
  worker.pool->use(worker, 0);
  due_.add(stored.lease_end, worker_key(parts.pool, parts.name));
  return true;
}

}  // namespace quorate::service::task
