// SPDX-License-Identifier: Apache-2.0
#include "service/task/scheduler_index.h"

#include "base/assert.h"
#include "base/limits.h"
#include "state/token_source.h"
#include "verb/merge.h"

namespace quorate::service::task {
namespace {

std::string_view worker_to_avoid(const TaskStatus& task_status) {
  return task_status.tries == 0 ? std::string_view() : task_status.last_attempt.worker;
}

void describe_numbers(std::string& text, const auto&... numbers) {
  (text.append(std::to_string(numbers)).append(" "), ...);
  text += '\n';
}

void describe_tasks(std::string& text, char tag, const std::set<TaskNumber>& tasks) {
  for (const TaskNumber task : tasks) {
    text.append(1, tag).append(std::to_string(task.value())).append(" ");
  }
}

void describe_locks(std::string& text, const Pool& pool) {
  for (const auto* const locks : {&pool.locks, &pool.retained_locks}) {
    for (const std::string& lock : *locks) {
      text += lock;
    }
  }
}

}  // namespace

Status no_such_run() { return Status(Code::kNotFound, "there is no such run"); }

Status no_such_worker() {
  return Status(Code::kNotFound, "there is no such worker: its lease has expired, or it has left");
}

Status quota_error(std::string_view limit_name) {
  return Status(Code::kQuotaExceeded,
                "the group has reached its limit of " + std::string(limit_name));
}

// ---- pools, workers and runs --------------------------------------------------------------------

RequirementClass& Pool::requirement_class_of(const Submit::Task& task) {
  const auto [position, is_new] = requirement_classes.try_emplace(requirements_key(task));
  if (is_new) {
    position->second.key = position->first;
    position->second.requirements = decode_record<Requirements>(position->first);
  }
  return position->second;
}

void Pool::release(RequirementClass& requirement_class) {
  if (--requirement_class.ref_count == 0) {
    requirement_classes.erase(requirement_classes.find(requirement_class.key));
  }
}

std::vector<AttemptId> Worker::attempts() const {
  std::vector<AttemptId> result;
  for (const auto& [key, batch] : batches) {
    for (const TaskNumber task : batch.tasks) {
      result.push_back({key.first, task, key.second});
    }
  }
  return result;
}

void Run::enqueue_task(const Task& task, RequirementClass& requirement_class) {
  ++pool->change_count;
  WaitQueue& queue = wait_queues[requirement_class.key];
  const std::string_view avoided_worker = worker_to_avoid(task.task_status);
  auto sorted_tasks = queue.find(avoided_worker);
  if (sorted_tasks == queue.end()) {
    sorted_tasks = queue.emplace(std::string(avoided_worker), std::set<TaskSortKey>()).first;
  }
  sorted_tasks->second.insert(sorted_tasks->second.end(), TaskSortKey::of(task.number, task.spec));
  ++record->counts.waiting;
  ++requirement_class.waiting;
  requirement_class.runs.insert(number);
  if (++waiting == 1) {
    join_run_queue();
  }
}

void Run::dequeue_task(const Task& task, RequirementClass& requirement_class) {
  const auto queue = wait_queues.find(requirement_class.key);
  const auto sorted_tasks = queue->second.find(worker_to_avoid(task.task_status));
  sorted_tasks->second.erase(TaskSortKey::of(task.number, task.spec));
  if (sorted_tasks->second.empty()) {
    queue->second.erase(sorted_tasks);
  }
  if (queue->second.empty()) {
    wait_queues.erase(queue);
    requirement_class.runs.erase(number);
  }
  --record->counts.waiting;
  --requirement_class.waiting;
  if (--waiting == 0) {
    leave_run_queue();
  }
}

void Run::join_run_queue() {
  if (!is_queued && waiting > 0 && record->outcome == RunOutcome::kNone) {
    pool->run_queue.insert({priority_rank(), record->weighted_usage, number});
    is_queued = true;
    ++pool->change_count;
  }
}

void Run::leave_run_queue() {
  if (std::exchange(is_queued, false)) {
    pool->run_queue.erase({priority_rank(), record->weighted_usage, number});
  }
}

// For fair scheduling, a task's expected duration is added to the run's usage as soon as the task
// is leased, so that the next decision already reflects it. When the result arrives, the actual
// duration replaces the estimate.
void Run::charge_usage(const Submit::Task& task, Duration elapsed, Duration previous_estimate) {
  const uint64_t cpus = std::max<uint64_t>(task.cpu, 1);
  const auto weighted_usage_of = [&](Duration time) {
    return static_cast<uint64_t>(capped_duration(time).micros()) * cpus / record->settings.weight;
  };
  leave_run_queue();
  uint64_t& usage = record->weighted_usage;
  usage =
      usage + weighted_usage_of(elapsed) - std::min(usage, weighted_usage_of(previous_estimate));
  join_run_queue();
}

// Records that a task is running on a worker. The tasks of a batch share one process, so only the
// first task reserves resources. release_resources() releases the resources when the last task
// ends.
void Run::reserve_resources(TaskNumber task, const AttemptRecord& attempt,
                            const RequirementClass& requirement_class) {
  Worker& worker = pool->workers.find(attempt.worker)->second;
  LeasedBatch& batch = worker.batches[{number, attempt.token}];
  ++worker.task_count;
  if (batch.requirement_class == nullptr) {
    batch.requirement_class = &requirement_class;
    batch.lease_number = attempt.lease_number;
    pool->set_cpu_used(worker, worker.cpu_used + requirement_class.requirements.cpu);
    worker.reserve(requirement_class.requirements);
    pool->locks.insert(requirement_class.requirements.locks.begin(),
                       requirement_class.requirements.locks.end());
  }
  batch.tasks.insert(task);
}

void Run::release_resources(TaskNumber task, const AttemptRecord& attempt) {
  Worker& worker = pool->workers.find(attempt.worker)->second;
  const auto batch = worker.batches.find({number, attempt.token});
  --worker.task_count;
  batch->second.tasks.erase(task);
  if (!batch->second.tasks.empty()) {
    return;
  }
  ++pool->change_count;
  const Requirements& requirements = batch->second.requirement_class->requirements;
  pool->set_cpu_used(worker, worker.cpu_used - requirements.cpu);
  worker.release(requirements);
  for (const std::string_view lock : requirements.locks) {
    pool->locks.erase(std::string(lock));
  }
  worker.batches.erase(batch);
}

// Sets the run's outcome and its reason, unless the run already has an outcome. The field `reason`
// is only a view, and `record` copies strings only when it is constructed. So `record` is rebuilt;
// an assigned view would dangle.
void Run::stop(RunOutcome outcome, std::string_view reason) {
  if (record->outcome != RunOutcome::kNone) {
    return;
  }
  leave_run_queue();
  RunRecord next = *record;
  next.outcome = outcome;
  next.reason = reason;
  record = OwnedVerb<RunRecord>(next);
}

// Returns a new attempt token or event id: the index of the current log entry, or the run's
// previous number plus one if that is larger. The numbers thus increase strictly, even if one log
// entry needs several.
Sequence Run::next_sequence(const ApplyContext& context) {
  Sequence& last = record->last_sequence;
  last = std::max(last.next(), state::TokenSource(context).entry_token<Sequence>());
  return last;
}

std::optional<TaskNumber> Run::next_task_to_abort() const {
  if (record->outcome == RunOutcome::kNone) {
    if (unrunnable.empty()) {
      return std::nullopt;
    }
    return *unrunnable.begin();
  }
  for (const std::set<TaskNumber>* const task_set : {&running, &delayed, &unrunnable}) {
    if (!task_set->empty()) {
      return *task_set->begin();
    }
  }
  if (!blocked.empty()) {
    return blocked.begin()->first;
  }
  if (wait_queues.empty()) {
    return std::nullopt;
  }
  return wait_queues.begin()->second.begin()->second.begin()->task;
}

// ---- finding ------------------------------------------------------------------------------------

const Pool* SchedulerIndex::find_pool(std::string_view name) const {
  const auto found = pools_.find(name);
  if (found == pools_.end()) {
    return nullptr;
  }
  return &found->second;
}

const Run* SchedulerIndex::find_run(std::string_view pool, std::string_view name) const {
  const Pool* const found_pool = find_pool(pool);
  if (found_pool == nullptr) {
    return nullptr;
  }
  const auto found = found_pool->runs_by_name.find(name);
  if (found == found_pool->runs_by_name.end()) {
    return nullptr;
  }
  return &runs_.at(found->second);
}

const Worker* SchedulerIndex::find_worker(std::string_view pool, std::string_view name) const {
  const Pool* const found_pool = find_pool(pool);
  if (found_pool == nullptr) {
    return nullptr;
  }
  const auto found = found_pool->workers.find(name);
  if (found == found_pool->workers.end()) {
    return nullptr;
  }
  return &found->second;
}

Run* SchedulerIndex::find_run(std::string_view pool, std::string_view name) {
  return const_cast<Run*>(std::as_const(*this).find_run(pool, name));
}

Run* SchedulerIndex::find_run(RunNumber number) {
  const auto found = runs_.find(number);
  if (found == runs_.end()) {
    return nullptr;
  }
  return &found->second;
}

Worker* SchedulerIndex::find_worker(std::string_view pool, std::string_view name) {
  return const_cast<Worker*>(std::as_const(*this).find_worker(pool, name));
}

Result<const Worker*> SchedulerIndex::find_instance(std::string_view pool, std::string_view name,
                                                    Sequence instance) const {
  const Worker* const worker = find_worker(pool, name);
  if (worker == nullptr) {
    return no_such_worker();
  }
  if (!instance.none() && instance != worker->record->instance) {
    return Status(Code::kLeaseLost,
                  "another process has registered as this worker in the meantime");
  }
  return worker;
}

Result<const Run*> SchedulerIndex::find_run_with_task(std::string_view pool_name,
                                                      std::string_view task_name) const {
  const Run* newest = nullptr;
  if (const Pool* const pool = find_pool(pool_name)) {
    for (auto at = pool->runs_by_name.lower_bound(kRollingRun);
         at != pool->runs_by_name.end() && at->first.starts_with(kRollingRun); ++at) {
      const Run& run = runs_.at(at->second);
      if (run.tasks_by_name.contains(task_name) &&
          (newest == nullptr || newest->number < run.number)) {
        newest = &run;
      }
    }
  }
  if (newest == nullptr) {
    return Status(Code::kNotFound, "there is no task with this id");
  }
  return newest;
}

bool SchedulerIndex::has_run(std::string_view pool, RunNumber number) const {
  const auto found = runs_.find(number);
  return found != runs_.end() && found->second.pool->name == pool;
}

Task SchedulerIndex::task_of(const Run& run, TaskNumber number) const {
  const auto spec = table_.find(task_key(run.number, number, TaskRecordKind::kSpec));
  ASSERT(spec.has_value());
  return {number, decode_record<Submit::Task>(*spec), task_status_of(run.number, number)};
}

TaskStatus SchedulerIndex::task_status_of(RunNumber run, TaskNumber number) const {
  const auto task_status = table_.find(task_key(run, number, TaskRecordKind::kStatus));
  if (!task_status.has_value()) {
    return TaskStatus();
  }
  return decode_record<TaskStatus>(*task_status);
}

// ---- changing -----------------------------------------------------------------------------------

Pool& SchedulerIndex::find_or_create_pool(std::string_view name) {
  const auto position = pools_.try_emplace(std::string(name)).first;
  position->second.name = position->first;
  return position->second;
}

void SchedulerIndex::erase_if_unused(Pool& pool) {
  if (pool.run_count == 0 && pool.workers.empty() && pool.retained_locks.empty()) {
    pools_.erase(pools_.find(pool.name));
  }
}

Result<Run*> SchedulerIndex::find_or_create_run(std::string_view pool, std::string_view name,
                                                const ApplyContext& context) {
  if (Run* const found = find_run(pool, name)) {
    return found;
  }
  if (name.starts_with(kClosedRunPrefix)) {
    return Status(Code::kInvalidArgument, "names that begin with 'tasks-closed-' are reserved");
  }
  RETURN_IF_ERROR(check_run_capacity(context));
  Run& run =
      add_run(++mutable_totals().last_run,
              {.pool = pool, .name = name, .created_at = context.at, .changed_at = context.at});
  run.pool->runs_by_name.emplace(name, run.number);
  return &run;
}

Status SchedulerIndex::check_run_capacity(const ApplyContext& context) const {
  constexpr uint8_t kRunEvictionLevel = 3;
  const bool can_evict = context.level >= kRunEvictionLevel && !ended_runs_.empty();
  if (runs_.size() >= limits::kTaskRunsMax && !can_evict) {
    return quota_error("runs");
  }
  return Status::success();
}

void SchedulerIndex::update_summary(Run& run) {
  const RunRecord& record = *run.record;
  subtract(std::exchange(run.summed_counts, record.counts), task_counts_);
  add_up(record.counts, task_counts_);
  if (record.dropped) {
    ended_runs_.erase({record.ended_at, run.number});
  } else if (record.state == RunState::kEnded) {
    ended_runs_.emplace(record.ended_at, run.number);
  }
}

Run& SchedulerIndex::add_run(RunNumber number, const RunRecord& record) {
  Run& run = runs_[number];
  run.number = number;
  run.pool = &find_or_create_pool(record.pool);
  run.record = OwnedVerb<RunRecord>(record);
  ++run.pool->run_count;
  return run;
}

Worker& SchedulerIndex::find_or_create_worker(std::string_view pool, std::string_view name) {
  Pool& found_pool = find_or_create_pool(pool);
  const auto [position, is_new] = found_pool.workers.try_emplace(std::string(name));
  position->second.name = position->first;
  position->second.pool = &found_pool;
  if (is_new) {
    ++worker_count_;
  }
  return position->second;
}

void SchedulerIndex::remove(Run& run) {
  table_.erase(run_key(RecordKind::kRun, run.number));
  std::erase(dirty_runs_, &run);
  tag_change(*run.pool, run.record->name);
  subtract(run.summed_counts, task_counts_);
  ended_runs_.erase({run.record->ended_at, run.number});
  Pool& pool = *run.pool;
  --pool.run_count;
  runs_.erase(runs_.find(run.number));
  erase_if_unused(pool);
}

void SchedulerIndex::remove(Worker& worker) {
  Pool& pool = *worker.pool;
  table_.erase(worker_key(pool.name, worker.name));
  std::erase(dirty_workers_, &worker);
  tag_change(pool, worker.name);
  tag_change(pool, {});
  pool.push_workers.erase(worker.capacity_key());
  pool.cpu -= worker.record->cpu;
  pool.workers.erase(pool.workers.find(worker.name));
  --worker_count_;
  ++pool.change_count;
  erase_if_unused(pool);
}

void SchedulerIndex::retain_lock(std::string_view pool, std::string_view lock) {
  find_or_create_pool(pool).retained_locks.emplace(lock);
}

void SchedulerIndex::release_retained_lock(std::string_view pool_name, std::string_view lock) {
  Pool& pool = find_or_create_pool(pool_name);
  pool.retained_locks.erase(std::string(lock));
  ++pool.change_count;
  bump_wake_count();
  erase_if_unused(pool);
}

void SchedulerIndex::tag_change(const Pool& pool, std::string_view name) {
  change_tags_.add({change_tag_of(pool.name, name)});
}

void SchedulerIndex::tag_waiting_tasks(std::string_view name) {
  if (const Pool* const pool = find_pool(name); pool != nullptr && !pool->run_queue.empty()) {
    tag_change(*pool, {});
  }
}

void SchedulerIndex::mark_dirty(Run& run) {
  if (!std::exchange(run.is_dirty, true)) {
    dirty_runs_.push_back(&run);
  }
}

void SchedulerIndex::mark_dirty(Worker& worker) {
  if (!std::exchange(worker.is_dirty, true)) {
    dirty_workers_.push_back(&worker);
  }
}

void SchedulerIndex::save_dirty(std::string_view eviction_cursor) {
  for (Run* const run : dirty_runs_) {
    run->is_dirty = false;
    update_summary(*run);
    tag_change(*run->pool, run->record->name);
    table_.put(run_key(RecordKind::kRun, run->number), encode_record(*run->record));
  }
  for (Worker* const worker : dirty_workers_) {
    worker->is_dirty = false;
    tag_change(*worker->pool, worker->name);
    table_.put(worker_key(worker->pool->name, worker->name), encode_record(*worker->record));
  }
  if (std::exchange(are_totals_dirty_, false)) {
    GroupCounters totals = totals_;
    totals.eviction_cursor = eviction_cursor;
    table_.put(totals_key(), encode_record(totals));
  }
  dirty_runs_.clear();
  dirty_workers_.clear();
}

// ---- restoring ----------------------------------------------------------------------------------

void SchedulerIndex::clear() {
  pools_.clear();
  runs_.clear();
  ended_runs_.clear();
  task_counts_ = {};
  totals_ = {};
  worker_count_ = 0;
}

void SchedulerIndex::restore(const GroupCounters& totals) {
  totals_ = totals;
  totals_.eviction_cursor = {};  // the view would dangle: it points into the snapshot data
}

bool SchedulerIndex::restore(const ParsedTableKey& parsed_key, std::string_view record) {
  if (parsed_key.kind == RecordKind::kRun) {
    return restore_run(parsed_key.run, record);
  }
  Run* const run = find_run(parsed_key.run);
  if (run == nullptr || parsed_key.kind == RecordKind::kSharedData) {
    return run != nullptr;
  }
  UnfitWorkerRecord unfit;
  if (!read_value(record, unfit)) {
    return false;
  }
  run->refusing_workers.emplace(parsed_key.name, unfit.instance);
  return true;
}

// The task counts of the run are reset here, because they are counted again as each task is
// restored.
bool SchedulerIndex::restore_run(RunNumber number, std::string_view record) {
  RunRecord stored;
  if (!read_value(record, stored) || stored.settings.priority > SettingsUpdate::kPriority.max ||
      stored.settings.weight == 0 || stored.pool.empty()) {
    return false;
  }
  stored.counts = {.attempts = stored.counts.attempts,
                   .attempts_lost = stored.counts.attempts_lost,
                   .superseded = stored.counts.superseded};
  stored.expected_remaining = {};
  const Run& run = add_run(number, stored);
  return stored.dropped || run.pool->runs_by_name.emplace(stored.name, run.number).second;
}

// ---- invariants ---------------------------------------------------------------------------------

std::string SchedulerIndex::debug_string() const {
  std::string text;
  const auto add = [&text](const auto&... numbers) { describe_numbers(text, numbers...); };
  const auto add_all = [&text](char tag, const auto& tasks) { describe_tasks(text, tag, tasks); };
  for (const auto& [pool_name, pool] : pools_) {
    add(pool.run_count, pool.cpu, pool.runs_by_name.size());
    for (const auto& [key, requirement_class] : pool.requirement_classes) {
      text += key;
      add(requirement_class.ref_count, requirement_class.waiting);
    }
    describe_locks(text, pool);
    for (const RunSortKey& sort_key : pool.run_queue) {
      add(sort_key.priority_rank, sort_key.weighted_usage, sort_key.run.value());
    }
    for (const auto& [name, worker] : pool.workers) {
      text += name + encode_record(*worker.record);
      add(worker.cpu_used, worker.memory_used, pool.push_workers.contains(worker.capacity_key()));
      for (const auto& [resource_name, count] : worker.slots_used) {
        text += resource_name;
        add(count);
      }
      for (const auto& [key, batch] : worker.batches) {
        text += batch.requirement_class->key;
        add(batch.lease_number);
        add_all('w', batch.tasks);
      }
    }
  }
  for (const auto& [number, run] : runs_) {
    text += encode_record(*run.record);
    add(number.value(), run.waiting, run.has_cleanup_timer, run.is_queued, run.deadline.micros());
    add_all('r', run.running);
    add_all('d', run.delayed);
    add_all('x', run.unrunnable);
    for (const auto& [key, queue] : run.wait_queues) {
      for (const auto& [avoided_worker, sorted_tasks] : queue) {
        text.append(key).append(avoided_worker);
        for (const auto& [priority, has_estimate, duration, task] : sorted_tasks) {
          add(priority, has_estimate, duration, task.value());
        }
      }
    }
    for (const auto& [task, pending_dependencies] : run.blocked) {
      add(task.value(), pending_dependencies);
    }
    for (const auto& [task, dependents] : run.dependents) {
      add(task.value(), dependents.size());
    }
    for (const auto& [task, token] : run.stopping) {
      add(task.value(), token.value());
    }
    for (const auto* const events : {&run.ended_by_sequence, &run.unfinished_by_sequence}) {
      for (const auto& [sequence, task] : *events) {
        add(sequence.value(), task.value());
      }
      text += '/';
    }
    for (const auto& [worker, instance] : run.refusing_workers) {
      text += worker;
      add(instance.value());
    }
  }
  for (const auto& [ended_at, number] : ended_runs_) {
    add(ended_at.micros(), number.value());
  }
  add(worker_count_, totals_.attempts);
  return text + encode_record(task_counts_);
}

void SchedulerIndex::check_invariants() const {
  ASSERT(dirty_runs_.empty() && dirty_workers_.empty() && !are_totals_dirty_);
  for (const auto& [pool_name, pool] : pools_) {
    for (const auto& [name, worker] : pool.workers) {
      ASSERT(worker.running() == worker.attempts().size());
      ASSERT(worker.batches.size() <= 1 ||
             !worker.batches.begin()->second.requirement_class->requirements.is_exclusive);
    }
  }
}

// Returns an estimate, in constant time. kNodeBytes is the assumed overhead of one map or set node,
// and a task is in about as many sets as it has records.
size_t SchedulerIndex::memory_bytes() const {
  constexpr size_t kNodeBytes = 64;
  return worker_count_ * sizeof(Worker) + runs_.size() * (sizeof(Run) + 5 * kNodeBytes) +
         table_.size() * kNodeBytes;
}

}  // namespace quorate::service::task
