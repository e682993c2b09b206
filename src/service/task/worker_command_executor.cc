// SPDX-License-Identifier: Apache-2.0
#include "service/task/worker_command_executor.h"

#include <algorithm>
#include <set>
#include <utility>

#include "base/limits.h"
#include "base/mutant.h"
#include "state/token_source.h"

namespace quorate::service::task {
namespace {

constexpr uint8_t kRetainedLocksLevel = 5;

}  // namespace

// Registers a worker. If the name is already registered, the new process inherits the task attempts
// of the old process. The new process lists the attempts that it really has in its first LeaseTasks
// command, and the other inherited attempts are then requeued.
Answer WorkerCommandExecutor::run(const Register& command, const ApplyContext& context) {
  const Worker* const existing = scheduler_.find_worker(command.pool, command.worker);
  if (existing == nullptr && scheduler_.worker_count() >= limits::kTaskWorkersMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of workers");
  }
  Worker& worker = scheduler_.find_or_create_worker(command.pool, command.worker);
  Pool& pool = *worker.pool;
  if (context.level >= kRetainedLocksLevel) {
    retain_locks(worker, context);
  }
  const WorkerRecord old = *worker.record;
  pool.push_workers.erase(worker.capacity_key());
  worker.record =
      OwnedVerb<WorkerRecord>({.instance = state::TokenSource(context).entry_token<Sequence>(),
                               .cpu = command.cpu,
                               .memory = command.memory,
                               .slots = command.slots,
                               .labels = command.labels,
                               .address = command.address,
                               .lease = command.lease,
                               .lease_end = old.lease_end,
                               .draining = old.draining,
                               .last_lease_number = std::max<uint64_t>(old.last_lease_number, 1),
                               .done = old.done,
                               .failed = old.failed,
                               .registered_at = context.at,
                               .status = command.status,
                               .attributes = command.attributes});
  pool.cpu += command.cpu - old.cpu;
  extend_lease(worker, context.at + command.lease);
  ++pool.change_count;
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
  for (const WorkerAttribute& attribute : command.attributes) {
    std::erase_if(record.attributes, [&](const auto& old) { return old.name == attribute.name; });
    record.attributes.push_back(attribute);
  }
  if (const FieldError error = validate_attributes(record.attributes); error.code != Code::kOk) {
    return Status(error.code, std::string(error.text));
  }
  worker->record = OwnedVerb<WorkerRecord>(record);
  extend_lease(*worker, context.at + record.lease);
  return UpdateStatusResult{record.draining};
}

void WorkerCommandExecutor::extend_lease(Worker& worker, Stamp lease_end) {
  const std::string key = worker_key(worker.pool->name, worker.name);
  if (worker.record->lease_end != Stamp()) {
    timers_.remove(worker.record->lease_end, key);
  }
  worker.record->lease_end = lease_end;
  timers_.add(lease_end, key);
  scheduler_.mark_dirty(worker);
}

// ---- the locks of a replaced worker process -----------------------------------------------------

// The old process may be alive but cut off, as after the replacement of a pod. It then runs its
// tasks until its lease expires, whatever the new process reports about them.
void WorkerCommandExecutor::retain_locks(const Worker& worker, const ApplyContext& context) {
  for (const auto& [token, batch] : worker.batches) {
    for (const std::string_view lock : batch.requirement_class->requirements.locks) {
      const std::string key = retained_lock_key(worker.pool->name, lock);
      const Duration lease = std::max(worker.record->lease, erase_retained_lock(key).lease);
      put_retained_lock(key, {.lease = lease, .timer_at = context.at});
      scheduler_.retain_lock(worker.pool->name, lock);
      scheduler_.yields().add(TaskLifecycle::kChangeSteps);
    }
  }
}

// The leader accepts heartbeats of the old process until it has applied the new registration. So
// the lease counts from the first timer, which follows that entry.
void WorkerCommandExecutor::on_retained_lock_timer(const ParsedTableKey& parsed_key,
                                                   const ApplyContext& context) {
  const std::string key = retained_lock_key(parsed_key.pool, parsed_key.name);
  RetainedLockRecord record = erase_retained_lock(key);
  if (record.lease_end == Stamp()) {
    record.lease_end = context.time_without_jumps() + record.lease;
  }
  if (record.lease_end <= context.time_without_jumps()) {
    return scheduler_.release_retained_lock(parsed_key.pool, parsed_key.name);
  }
  record.timer_at = context.at + (record.lease_end - context.time_without_jumps());
  put_retained_lock(key, record);
}

RetainedLockRecord WorkerCommandExecutor::erase_retained_lock(const std::string& key) {
  const std::optional<std::string_view> stored = table_.find(key);
  if (!stored.has_value()) {
    return {};
  }
  const auto record = decode_record<RetainedLockRecord>(*stored);
  timers_.remove(record.timer_at, key);
  table_.erase(key);
  return record;
}

void WorkerCommandExecutor::put_retained_lock(const std::string& key,
                                              const RetainedLockRecord& record) {
  table_.put(key, encode_record(record));
  timers_.add(record.timer_at, key);
}

bool WorkerCommandExecutor::restore_retained_lock(const ParsedTableKey& parsed_key,
                                                  std::string_view record) {
  RetainedLockRecord stored;
  if (!read_value(record, stored) || stored.timer_at == Stamp::never()) {
    return false;
  }
  timers_.add(stored.timer_at, retained_lock_key(parsed_key.pool, parsed_key.name));
  scheduler_.retain_lock(parsed_key.pool, parsed_key.name);
  return true;
}

// ---- leasing tasks to workers -------------------------------------------------------------------

Result<NewLeases> WorkerCommandExecutor::lease_tasks(const LeaseTasks& command,
                                                     const ApplyContext& context) {
  RETURN_IF_ERROR(scheduler_.find_instance(command.pool, command.worker, command.instance));
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  Pool& pool = *worker->pool;
  extend_lease(*worker, context.at + worker->record->lease);
  if (command.request_number < worker->record->last_request_number) {
    return NewLeases{};  // a stale request: the worker has already sent a later take
  }
  worker->record->last_request_number = command.request_number;
  pool.push_workers.erase(worker->capacity_key());
  worker->record->is_push_mode = command.push;
  pool.set_cpu_used(*worker, worker->cpu_used);
  reconcile_held_attempts(command, *worker, context);
  std::vector<AttemptId> leased;
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (uint64_t classes_scanned = 0;
       leased.size() < command.limit && bytes < limits::kScanBytesMax &&
       classes_scanned < limits::kTaskRequirementChecksMax && may_search();
       classes_scanned += pool.requirement_classes.size()) {
    const std::optional<ChosenTask> choice =
        choose_task(scheduler_, *worker, search_steps_, limits::kTaskSearchStepsHardMax);
    if (!choice.has_value()) {
      break;
    }
    for (const AttemptId& attempt :
         lease_batch(*choice, *worker, command.limit - leased.size(), context)) {
      bytes += lease_response_bytes(scheduler_, attempt, runs);
      leased.push_back(attempt);
    }
  }
  const uint64_t last_lease = command.push ? worker->record->last_lease_number : 0;
  push_tasks(command.pool, context);
  return NewLeases{std::move(leased), last_lease};
}

std::vector<AttemptId> WorkerCommandExecutor::lease_batch(const ChosenTask& choice, Worker& worker,
                                                          size_t max, const ApplyContext& context) {
  Run& run = *scheduler_.find_run(choice.run);
  const Sequence token = run.next_sequence(context);
  ++worker.record->last_lease_number;
  std::vector<AttemptId> leased;
  // Nothing may yield between the two readings, because a snapshot also adds to the table's steps.
  const uint64_t steps_before = table_.steps();
  const std::vector<TaskNumber> batch = build_batch(scheduler_, choice, max);
  const uint64_t steps = table_.steps() - steps_before;
  search_steps_ += steps + batch.size() * TaskLifecycle::kChangeSteps;
  scheduler_.yields().add(steps);
  for (const TaskNumber task : batch) {
    tasks_.lease(run, task, worker, token, context);
    leased.push_back({run.number, task, token});
  }
  scheduler_.mark_dirty(run);
  scheduler_.mark_dirty(worker);
  scheduler_.bump_wake_count();
  return leased;
}

// Leases waiting tasks to the pool's workers, beginning with the worker that has the most free
// processors. One pass is enough: leasing only uses up tasks and resources, so a worker that gets
// nothing now would get nothing in a second pass.
void WorkerCommandExecutor::push_tasks(std::string_view pool_name, const ApplyContext& context) {
  const Pool* const found = scheduler_.find_pool(pool_name);
  if (found == nullptr || found->run_queue.empty() || found->push_workers.empty()) {
    return;
  }
  const Pool& pool = *found;
  // A task that needs no processor can still go to a worker whose processors are all busy.
  const bool has_zero_cpu_task =
      std::ranges::any_of(pool.requirement_classes, [](const auto& entry) {
        return entry.second.waiting > 0 && entry.second.requirements.cpu == 0;
      });
  scheduler_.yields().add(pool.requirement_classes.size() / 4);
  uint64_t batches_left = limits::kTaskPushMax;
  uint64_t classes_scanned = 0;
  for (auto at = pool.push_workers.begin(); at != pool.push_workers.end() && batches_left > 0 &&
                                            classes_scanned < limits::kTaskRequirementChecksMax &&
                                            !pool.run_queue.empty() && may_search();
       classes_scanned += pool.requirement_classes.size()) {
    scheduler_.yields().add(4);
    const FreeCapacityKey capacity_key = *at;
    Worker& worker = *scheduler_.find_worker(pool_name, capacity_key.worker);
    if (worker.cpu_free() == 0 && !has_zero_cpu_task) {
      return;  // the workers are sorted, so the rest have no free processor either
    }
    const uint64_t held_count = worker.running();
    std::optional<ChosenTask> choice;
    if (std::max<uint64_t>(held_count, worker.batches.size()) < limits::kTasksPerWorkerMax) {
      choice = choose_task(scheduler_, worker, search_steps_, limits::kTaskSearchStepsHardMax);
    }
    if (!choice.has_value()) {
      ++at;
      continue;
    }
    (void)lease_batch(*choice, worker, limits::kTasksPerWorkerMax - held_count, context);
    --batches_left;
    at = pool.push_workers.lower_bound(
        capacity_key);  // the lease has changed this worker's position in `push_workers`
  }
}

// Reconciles the worker's recorded attempts with the list that the worker has sent. If a recorded
// attempt is missing from the list, the worker never received it, and the task is requeued. If the
// list has an attempt that the cluster had declared lost, that attempt is resumed.
void WorkerCommandExecutor::reconcile_held_attempts(const LeaseTasks& command, Worker& worker,
                                                    const ApplyContext& context) {
  const std::set<AttemptId> held(command.held_attempts.begin(), command.held_attempts.end());
  for (const AttemptId& attempt : worker.attempts()) {
    if (held.contains(attempt) || MUTANT(task_forgets_held)) {
      continue;
    }
    end_stopping(attempt, context);
    if (tasks_.undo_lease(attempt, context)) {
      runs_.advance_run(*scheduler_.find_run(attempt.run), context);
    }
  }
  for (const AttemptId& attempt : held) {
    if (scheduler_.has_run(command.pool, attempt.run) &&
        tasks_.resume(*scheduler_.find_run(attempt.run), attempt, worker, context)) {
      runs_.advance_run(*scheduler_.find_run(attempt.run), context);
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
    const std::string worker(
        scheduler_.task_status_of(attempt.run, attempt.task).last_attempt.worker);
    if (!tasks_.undo_lease(attempt, context)) {
      continue;
    }
    ++returned.count;
    Run& run = *scheduler_.find_run(attempt.run);
    if (command.refuses_runs && runs.insert(attempt.run).second) {
      const Sequence instance = run.pool->workers.find(worker)->second.record->instance;
      run.refusing_workers[worker] = instance;
      table_.put(
          unfit_worker_key(run.number, worker),
          encode_record(UnfitWorkerRecord{instance, worker + ": " + std::string(command.reason)}));
    }
    runs_.advance_run(run, context);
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
  if (disposition == ResultDisposition::kCounted || disposition == ResultDisposition::kWillRetry) {
    runs_.advance_run(*run, context);
  }
  return disposition;
}

void WorkerCommandExecutor::end_stopping(const AttemptId& attempt, const ApplyContext& context) {
  Run* const run = scheduler_.find_run(attempt.run);
  if (run != nullptr && tasks_.end_stopping(*run, attempt)) {
    runs_.advance_run(*run, context);
  }
}

Answer WorkerCommandExecutor::run(const Drain& command, const ApplyContext&) {
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  worker->record->draining = !command.undo;
  ++worker->pool->change_count;
  scheduler_.mark_dirty(*worker);
  scheduler_.bump_wake_count();
  return DrainResult{worker->running()};
}

Answer WorkerCommandExecutor::run(const Leave& command, const ApplyContext& context) {
  Worker* const worker = scheduler_.find_worker(command.pool, command.worker);
  if (worker == nullptr) {
    return no_such_worker();
  }
  return LeaveResult{remove_worker(*worker, context)};
}

void WorkerCommandExecutor::on_lease_timer(Worker& worker, const RenewedLeases& renewed,
                                           const ApplyContext& context) {
  const std::string key = worker_key(worker.pool->name, worker.name);
  const auto lease_end = renewed.expiry_of(key, worker.record->lease, context.at);
  if (lease_end.has_value() && !MUTANT(task_ignores_heartbeats)) {
    extend_lease(worker, *lease_end);
    return;
  }
  lost_workers_ = {lost_workers_.count + 1, std::string(worker.name),
                   std::string(worker.pool->name)};
  remove_worker(worker, context);
}

// Removes the worker, requeues its tasks unless they were cancelled, and returns how many tasks it
// had. A task may become cancelled during the loop: the loss of one task can fail the whole run,
// which cancels the run's other tasks.
uint64_t WorkerCommandExecutor::remove_worker(Worker& worker, const ApplyContext& context) {
  const std::vector<AttemptId> lost = worker.attempts();
  for (const AttemptId& attempt : lost) {
    Run& run = *scheduler_.find_run(attempt.run);
    if (!tasks_.end_stopping(run, attempt)) {
      tasks_.record_worker_lost(run, attempt.task, context);
    }
    runs_.advance_run(run, context);
  }
  runs_.charge_steps(lost.size());
  timers_.remove(worker.record->lease_end, worker_key(worker.pool->name, worker.name));
  scheduler_.remove(worker);
  scheduler_.bump_wake_count();
  return lost.size();
}

bool WorkerCommandExecutor::restore(const ParsedTableKey& parsed_key, std::string_view record) {
  WorkerRecord stored;
  if (!read_value(record, stored) || stored.lease_end == Stamp::never()) {
    return false;
  }
  Worker& worker = scheduler_.find_or_create_worker(parsed_key.pool, parsed_key.name);
  worker.record = OwnedVerb<WorkerRecord>(stored);
  worker.pool->cpu += stored.cpu;
  worker.pool->set_cpu_used(worker, 0);
  timers_.add(stored.lease_end, worker_key(parsed_key.pool, parsed_key.name));
  return true;
}

}  // namespace quorate::service::task
