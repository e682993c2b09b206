// SPDX-License-Identifier: Apache-2.0
// The image of the task machine, which is that of its table, and its invariants.
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "service/task/state.h"

namespace quorate::service::task {

void State::restore_begin() {
  table_.restore_begin();
  due_.clear();
  pools_.clear();
  runs_.clear();
  totals_ = {};
  hand_.clear();
  workers_ = tests_ = 0;
}

Status State::restore_end() {
  RETURN_IF_ERROR(table_.restore_end());
  for (auto& [number, run] : runs_) {
    schedule(run);
  }
  return Status::success();
}

// Entries come in the order of their keys: workers before runs, runs before tasks, and the course
// of a task after its definition.
bool State::on_restored(std::string_view key, std::string_view record) {
  KeyParts parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  switch (parts.kind) {
    case Kind::kTotals:
      if (!read_value(record, totals_)) {
        return false;
      }
      hand_ = totals_.hand;
      totals_.hand = {};
      return true;
    case Kind::kWorker: return restore_worker(parts, record);
    case Kind::kRun: return restore_run(parts, record);
    case Kind::kShared: return runs_.contains(parts.run);
    case Kind::kUnfit: {
      UnfitRecord unfit;
      Run* const run = find_run(parts.run);
      if (run == nullptr || !read_value(record, unfit)) {
        return false;
      }
      run->unfit.emplace(parts.name, unfit.instance);
      return true;
    }
    case Kind::kTask: return restore_task(parts, record);
    case Kind::kTest: {
      TestRecord test;
      ++tests_;
      return read_value(record, test);
    }
  }
  return false;
}

bool State::restore_worker(const KeyParts& parts, std::string_view record) {
  WorkerRecord stored;
  if (!read_value(record, stored) || stored.lease_end == Stamp::never()) {
    return false;
  }
  Pool& pool = pool_of(parts.pool);
  const auto place = pool.workers.try_emplace(std::string(parts.name)).first;
  Worker& worker = place->second;
  worker.name = place->first;
  worker.record = OwnedVerb<WorkerRecord>(stored);
  pool.cpu += stored.cpu;
  pool.use(worker, 0);
  ++workers_;
  due_.add(stored.lease_end, worker_key(parts.pool, parts.name));
  return true;
}

// The counters of the run's tasks are rebuilt when the tasks are restored.
bool State::restore_run(const KeyParts& parts, std::string_view record) {
  RunRecord stored;
  if (!read_value(record, stored) || stored.settings.priority > 9 || stored.settings.weight == 0 ||
      stored.pool.empty()) {
    return false;
  }
  stored.counts = {.attempts = stored.counts.attempts,
                   .attempts_lost = stored.counts.attempts_lost,
                   .superseded = stored.counts.superseded};
  stored.expected_left = {};
  Run& run = runs_[parts.run];
  run.number = parts.run;
  run.pool = &pool_of(stored.pool);
  run.record = OwnedVerb<RunRecord>(stored);
  ++run.pool->runs;
  return stored.dropped || run.pool->names.emplace(stored.name, run.number).second;
}

bool State::restore_task(const KeyParts& parts, std::string_view record) {
  Run* const run = find_run(parts.run);
  if (run == nullptr || parts.task.value() > run->record->tasks) {
    return false;
  }
  Task task = {.number = parts.task};
  if (parts.part == Part::kTry) {
    Try other;
    if (!read_value(record, other)) {
      return false;
    }
    return !other.stopping || restore_stopping(*run, parts.task, other);
  }
  if (parts.part == Part::kSpec) {
    if (!read_value(record, task.spec)) {
      return false;
    }
    enter(*run, task);
    return true;
  }
  const auto spec = table_.find(task_key(parts.run, parts.task, Part::kSpec));
  if (!spec.has_value() || !read_value(record, task.course)) {
    return false;
  }
  task.spec = parsed<Submit::Task>(*spec);
  const Course& course = task.course;
  if (course.until == Stamp::never() || course.state == TaskState::kBlocked ||
      (course.state == TaskState::kRunning &&
       find_worker(run->pool->name, course.last.worker) == nullptr)) {
    return false;
  }
  leave(*run, {task.number, task.spec, {}});
  enter(*run, task);
  return !course.last.stopping || restore_stopping(*run, parts.task, course.last);
}

bool State::restore_stopping(Run& run, TaskNumber number, const Try& attempt) {
  const auto spec = table_.find(task_key(run.number, number, Part::kSpec));
  if (!spec.has_value() || find_worker(run.pool->name, attempt.worker) == nullptr) {
    return false;
  }
  enter_stopping(run, {.number = number, .spec = parsed<Submit::Task>(*spec)}, attempt);
  return true;
}

// ---- invariants ---------------------------------------------------------------------------------

namespace {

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

std::string State::describe() const {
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
    for (const RunTurn& turn : pool.order) {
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
        for (const Turn& turn : turns) {
          add(turn.is_known, turn.haste, turn.task.value());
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
  add(due_.size(), due_.next().micros(), workers_, tests_, totals_.attempts);
  return text + hand_;
}

// The derived data must be the same as that computed from the table: a replica that begins with a
// snapshot must make the same decisions as the others.
void State::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  ASSERT(touched_runs_.empty() && touched_workers_.empty() && !totals_touched_);
  State fresh(options_);
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    fresh.table_.put(at.key(), at.record());
    const bool is_sane = fresh.on_restored(at.key(), at.record());
    ASSERT(is_sane);
  }
  for (auto& [number, run] : fresh.runs_) {
    fresh.schedule(run);
  }
  ASSERT(fresh.describe() == describe(), "the book does not follow from the table");
  for (const auto& [pool_name, pool] : pools_) {
    for (const auto& [name, worker] : pool.workers) {
      ASSERT(worker.batches.size() <= 1 || !worker.batches.begin()->second.shape->needs.alone);
    }
  }
}

// The overhead of a node in a map or set is an estimate.
size_t State::memory_bytes() const {
  constexpr size_t kNodeBytes = 64;
  size_t bytes = table_.memory_bytes() + due_.memory_bytes() + workers_ * sizeof(Worker);
  for (const auto& [number, run] : runs_) {
    bytes += sizeof(Run) + 4 * kNodeBytes +
             kNodeBytes * (run.waiting + run.running.size() + run.delayed.size() +
                           run.blocked.size() + run.ended.size() + run.changed.size());
  }
  return bytes;
}

}  // namespace quorate::service::task
