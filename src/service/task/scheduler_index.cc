// SPDX-License-Identifier: Apache-2.0
#include "service/task/scheduler_index.h"

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::task {
namespace {

std::string_view worker_to_avoid(const TaskStatus& task_status) {
  return task_status.tries == 0 ? std::string_view() : task_status.last.worker;
}

void describe_numbers(std::string& text, const auto&... numbers) {
  (text.append(std::to_string(numbers)).append(" "), ...);
  text += '\n';
}

void describe_tasks(std::string& text, char mark, const std::set<TaskNumber>& tasks) {
  for (const TaskNumber task : tasks) {
    text.append(1, mark).append(std::to_string(task.value())).append(" ");
  }
}

}  // namespace

Status no_such_run() { return Status(Code::kNotFound, "there is no such run"); }

Status no_such_worker() {
  return Status(Code::kNotFound, "there is no such worker: its lease has expired, or it has left");
}

Status full_of(std::string_view what) {
  return Status(Code::kQuotaExceeded, "the group has reached its limit of " + std::string(what));
}

// ---- pools, workers and runs -------------------------------------------------------------------

RequirementClass& Pool::shape_of(const Submit::Task& task) {
  const auto [place, is_new] = shapes.try_emplace(needs_key(task));
  if (is_new) {
    place->second.key = place->first;
    place->second.needs = parsed<Requirements>(place->first);
  }
  return place->second;
}

void Pool::release(RequirementClass& shape) {
  if (--shape.tasks == 0) {
    shapes.erase(shapes.find(shape.key));
  }
}

std::vector<AttemptId> Worker::attempts() const {
  std::vector<AttemptId> all;
  for (const auto& [key, batch] : batches) {
    for (const TaskNumber task : batch.tasks) {
      all.push_back({key.first, task, key.second});
    }
  }
  return all;
}

void Run::stand_in_line(const Task& task, RequirementClass& shape) {
  ++pool->changes;
  WaitQueue& line = lines[shape.key];
  const std::string_view avoided = worker_to_avoid(task.task_status);
  auto turns = line.find(avoided);
  if (turns == line.end()) {
    turns = line.emplace(std::string(avoided), std::set<TaskSortKey>()).first;
  }
  turns->second.insert(turns->second.end(), TaskSortKey::of(task.number, task.spec.expected));
  ++record->counts.waiting;
  ++shape.waiting;
  shape.runs.insert(number);
  if (++waiting == 1) {
    stand();
  }
}

void Run::leave_line(const Task& task, RequirementClass& shape) {
  const auto line = lines.find(shape.key);
  const auto turns = line->second.find(worker_to_avoid(task.task_status));
  turns->second.erase(TaskSortKey::of(task.number, task.spec.expected));
  if (turns->second.empty()) {
    line->second.erase(turns);
  }
  if (line->second.empty()) {
    lines.erase(line);
    shape.runs.erase(number);
  }
  --record->counts.waiting;
  --shape.waiting;
  if (--waiting == 0) {
    stand_down();
  }
}

void Run::stand() {
  if (!stands && waiting > 0 && record->outcome == RunOutcome::kNone) {
    pool->order.insert({rank(), record->served, number});
    stands = true;
    ++pool->changes;
  }
}

void Run::stand_down() {
  if (std::exchange(stands, false)) {
    pool->order.erase({rank(), record->served, number});
  }
}

// For fair scheduling, a task's expected duration is added to the run's usage as soon as the task
// is leased, so that the next decision already reflects it. When the result arrives, the actual
// duration replaces the estimate.
void Run::charge(const Submit::Task& task, Duration worked, Duration before) {
  const uint64_t share = std::max<uint64_t>(task.cpu, 1);
  const auto units = [&](Duration time) {
    return static_cast<uint64_t>(counted(time).micros()) * share / record->settings.weight;
  };
  stand_down();
  uint64_t& served = record->served;
  served = served + units(worked) - std::min(served, units(before));
  stand();
}

// Records that a task is running on a worker. The tasks of a batch share one process, so only the
// first task reserves resources. vacate() releases the resources when the last task ends.
void Run::occupy(TaskNumber task, const AttemptRecord& attempt, const RequirementClass& shape) {
  Worker& worker = pool->workers.find(attempt.worker)->second;
  LeasedBatch& batch = worker.batches[{number, attempt.token}];
  ++worker.task_count;
  if (batch.shape == nullptr) {
    batch.shape = &shape;
    batch.lease = attempt.lease;
    pool->use(worker, worker.cpu_used + shape.needs.cpu);
    worker.reserve(shape.needs);
    pool->locks.insert(shape.needs.locks.begin(), shape.needs.locks.end());
  }
  batch.tasks.insert(task);
}

void Run::vacate(TaskNumber task, const AttemptRecord& attempt) {
  Worker& worker = pool->workers.find(attempt.worker)->second;
  const auto batch = worker.batches.find({number, attempt.token});
  --worker.task_count;
  batch->second.tasks.erase(task);
  if (!batch->second.tasks.empty()) {
    return;
  }
  ++pool->changes;
  const Requirements& needs = batch->second.shape->needs;
  pool->use(worker, worker.cpu_used - needs.cpu);
  worker.release(needs);
  for (const std::string_view lock : needs.locks) {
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
  stand_down();
  RunRecord next = *record;
  next.outcome = outcome;
  next.reason = reason;
  record = OwnedVerb<RunRecord>(next);
}

// Returns a new attempt token or event id: the index of the current log entry, or the run's
// previous number plus one if that is larger. The numbers thus increase strictly, even if one log
// entry needs several.
Sequence Run::next_sequence(const ApplyContext& context) {
  Sequence& last = record->last;
  last = std::max(last.next(), Sequence(context.index.value()));
  return last;
}

std::optional<TaskNumber> Run::next_to_end() const {
  if (record->outcome == RunOutcome::kNone) {
    if (doomed.empty()) {
      return std::nullopt;
    }
    return *doomed.begin();
  }
  for (const std::set<TaskNumber>* const all : {&running, &delayed, &doomed}) {
    if (!all->empty()) {
      return *all->begin();
    }
  }
  if (!blocked.empty()) {
    return blocked.begin()->first;
  }
  if (lines.empty()) {
    return std::nullopt;
  }
  return lines.begin()->second.begin()->second.begin()->task;
}

// ---- finding -----------------------------------------------------------------------------------

const Pool* SchedulerIndex::find_pool(std::string_view name) const {
  const auto found = pools_.find(name);
  if (found == pools_.end()) {
    return nullptr;
  }
  return &found->second;
}

const Run* SchedulerIndex::find_run(std::string_view pool, std::string_view name) const {
  const Pool* const home = find_pool(pool);
  if (home == nullptr) {
    return nullptr;
  }
  const auto found = home->names.find(name);
  if (found == home->names.end()) {
    return nullptr;
  }
  return &runs_.at(found->second);
}

const Worker* SchedulerIndex::find_worker(std::string_view pool, std::string_view name) const {
  const Pool* const home = find_pool(pool);
  if (home == nullptr) {
    return nullptr;
  }
  const auto found = home->workers.find(name);
  if (found == home->workers.end()) {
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

bool SchedulerIndex::has_run(std::string_view pool, RunNumber number) const {
  const auto found = runs_.find(number);
  return found != runs_.end() && found->second.pool->name == pool;
}

Task SchedulerIndex::task_of(const Run& run, TaskNumber number) const {
  const auto spec = table_.find(task_key(run.number, number, TaskRecordKind::kSpec));
  ASSERT(spec.has_value());
  return {number, parsed<Submit::Task>(*spec), task_status_of(run.number, number)};
}

TaskStatus SchedulerIndex::task_status_of(RunNumber run, TaskNumber number) const {
  const auto task_status = table_.find(task_key(run, number, TaskRecordKind::kStatus));
  if (!task_status.has_value()) {
    return TaskStatus();
  }
  return parsed<TaskStatus>(*task_status);
}

// ---- changing ----------------------------------------------------------------------------------

Pool& SchedulerIndex::pool_of(std::string_view name) {
  const auto place = pools_.try_emplace(std::string(name)).first;
  place->second.name = place->first;
  return place->second;
}

void SchedulerIndex::forget_if_unused(Pool& pool) {
  if (pool.runs == 0 && pool.workers.empty()) {
    pools_.erase(pools_.find(pool.name));
  }
}

Result<Run*> SchedulerIndex::find_or_make(std::string_view pool, std::string_view name,
                                          const ApplyContext& context) {
  if (Run* const found = find_run(pool, name)) {
    return found;
  }
  if (name.starts_with(kClosedRunPrefix)) {
    return Status(Code::kInvalidArgument, "names that begin with 'tasks-closed-' are reserved");
  }
  if (runs_.size() >= limits::kTaskRunsMax) {
    return full_of("runs");
  }
  Run& run =
      add_run(++touch_totals().last_run,
              {.pool = pool, .name = name, .created_at = context.at, .changed_at = context.at});
  run.pool->names.emplace(name, run.number);
  return &run;
}

Run& SchedulerIndex::add_run(RunNumber number, const RunRecord& record) {
  Run& run = runs_[number];
  run.number = number;
  run.pool = &pool_of(record.pool);
  run.record = OwnedVerb<RunRecord>(record);
  ++run.pool->runs;
  return run;
}

Worker& SchedulerIndex::find_or_make_worker(std::string_view pool, std::string_view name) {
  Pool& home = pool_of(pool);
  const auto [place, is_new] = home.workers.try_emplace(std::string(name));
  place->second.name = place->first;
  place->second.pool = &home;
  if (is_new) {
    ++workers_;
  }
  return place->second;
}

void SchedulerIndex::forget(Run& run) {
  table_.erase(run_key(RecordKind::kRun, run.number));
  std::erase(touched_runs_, &run);
  Pool& pool = *run.pool;
  --pool.runs;
  runs_.erase(runs_.find(run.number));
  forget_if_unused(pool);
}

void SchedulerIndex::forget(Worker& worker) {
  Pool& pool = *worker.pool;
  table_.erase(worker_key(pool.name, worker.name));
  std::erase(touched_workers_, &worker);
  pool.rooms.erase(worker.room());
  pool.cpu -= worker.record->cpu;
  pool.workers.erase(pool.workers.find(worker.name));
  --workers_;
  ++pool.changes;
  forget_if_unused(pool);
}

void SchedulerIndex::touch(Run& run) {
  if (!std::exchange(run.is_touched, true)) {
    touched_runs_.push_back(&run);
  }
}

void SchedulerIndex::touch(Worker& worker) {
  if (!std::exchange(worker.is_touched, true)) {
    touched_workers_.push_back(&worker);
  }
}

void SchedulerIndex::save(std::string_view hand) {
  for (Run* const run : touched_runs_) {
    run->is_touched = false;
    table_.put(run_key(RecordKind::kRun, run->number), encoded(*run->record));
  }
  for (Worker* const worker : touched_workers_) {
    worker->is_touched = false;
    table_.put(worker_key(worker->pool->name, worker->name), encoded(*worker->record));
  }
  if (std::exchange(totals_touched_, false)) {
    GroupCounters totals = totals_;
    totals.hand = hand;
    table_.put(totals_key(), encoded(totals));
  }
  touched_runs_.clear();
  touched_workers_.clear();
}

// ---- restoring ---------------------------------------------------------------------------------

void SchedulerIndex::clear() {
  pools_.clear();
  runs_.clear();
  totals_ = {};
  workers_ = 0;
}

void SchedulerIndex::restore(const GroupCounters& totals) {
  totals_ = totals;
  totals_.hand = {};  // the view would dangle: it points into the snapshot data
}

bool SchedulerIndex::restore(const ParsedTableKey& parts, std::string_view record) {
  if (parts.kind == RecordKind::kRun) {
    return restore_run(parts.run, record);
  }
  Run* const run = find_run(parts.run);
  if (run == nullptr || parts.kind == RecordKind::kShared) {
    return run != nullptr;
  }
  UnfitWorkerRecord unfit;
  if (!read_value(record, unfit)) {
    return false;
  }
  run->unfit.emplace(parts.name, unfit.instance);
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
  stored.expected_left = {};
  const Run& run = add_run(number, stored);
  return stored.dropped || run.pool->names.emplace(stored.name, run.number).second;
}

// ---- invariants --------------------------------------------------------------------------------

std::string SchedulerIndex::describe() const {
  std::string text;
  const auto add = [&text](const auto&... numbers) { describe_numbers(text, numbers...); };
  const auto add_all = [&text](char mark, const auto& tasks) { describe_tasks(text, mark, tasks); };
  for (const auto& [pool_name, pool] : pools_) {
    add(pool.runs, pool.cpu, pool.names.size());
    for (const auto& [key, shape] : pool.shapes) {
      text += key;
      add(shape.tasks, shape.waiting);
    }
    for (const std::string& lock : pool.locks) {
      text += lock;
    }
    for (const RunSortKey& turn : pool.order) {
      add(turn.rank, turn.served, turn.run.value());
    }
    for (const auto& [name, worker] : pool.workers) {
      text += name + encoded(*worker.record);
      add(worker.cpu_used, worker.memory_used, pool.rooms.contains(worker.room()));
      for (const auto& [slots, count] : worker.slots_used) {
        text += slots;
        add(count);
      }
      for (const auto& [key, batch] : worker.batches) {
        text += batch.shape->key;
        add(batch.lease);
        add_all('w', batch.tasks);
      }
    }
  }
  for (const auto& [number, run] : runs_) {
    text += encoded(*run.record);
    add(number.value(), run.waiting, run.has_work, run.stands, run.deadline.micros());
    add_all('r', run.running);
    add_all('d', run.delayed);
    add_all('x', run.doomed);
    for (const auto& [key, line] : run.lines) {
      for (const auto& [avoided, turns] : line) {
        text.append(key).append(avoided);
        for (const TaskSortKey& turn : turns) {
          add(turn.is_known, turn.inverted_duration, turn.task.value());
        }
      }
    }
    for (const auto& [task, left] : run.blocked) {
      add(task.value(), left);
    }
    for (const auto& [task, others] : run.followers) {
      add(task.value(), others.size());
    }
    for (const auto& [task, token] : run.stopping) {
      add(task.value(), token.value());
    }
    for (const auto* const events : {&run.ended, &run.changed}) {
      for (const auto& [sequence, task] : *events) {
        add(sequence.value(), task.value());
      }
      text += '/';
    }
    for (const auto& [worker, instance] : run.unfit) {
      text += worker;
      add(instance.value());
    }
  }
  add(workers_, totals_.attempts);
  return text;
}

void SchedulerIndex::check_invariants() const {
  ASSERT(touched_runs_.empty() && touched_workers_.empty() && !totals_touched_);
  for (const auto& [pool_name, pool] : pools_) {
    for (const auto& [name, worker] : pool.workers) {
      ASSERT(worker.running() == worker.attempts().size());
      ASSERT(worker.batches.size() <= 1 || !worker.batches.begin()->second.shape->needs.alone);
    }
  }
}

// Returns an estimate, in constant time. kNodeBytes is the assumed overhead of one map or set node,
// and a task is in about as many sets as it has records.
size_t SchedulerIndex::memory_bytes() const {
  constexpr size_t kNodeBytes = 64;
  return workers_ * sizeof(Worker) + runs_.size() * (sizeof(Run) + 4 * kNodeBytes) +
         table_.size() * kNodeBytes;
}

}  // namespace quorate::service::task
