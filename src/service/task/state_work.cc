// SPDX-License-Identifier: Apache-2.0
// Work that is done in steps or becomes due: the ends of pauses, leases, time limits and runs.
#include <algorithm>
#include <map>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/task/state.h"

namespace quorate::service::task {
namespace {

// The item of Due under which the work of a run is due at once. No other item is like it.
std::string work_item(RunNumber run) { return run_key(Kind::kShared, run); }

Stamp end_of_time(const RunRecord& run) {
  const Duration limit = run.settings.time_limit;
  return limit == Duration() ? Stamp::never() : run.created_at + limit;
}

Stamp end_of_idleness(const RunRecord& run) {
  const Duration limit = run.settings.seal_after;
  return limit == Duration() || run.counts.living() != 0 ? Stamp::never() : run.changed_at + limit;
}

Stamp deadline_of(const RunRecord& run) {
  if (run.dropped) {
    return Stamp::never();
  }
  if (run.state == RunState::kEnded) {
    return run.ended_at + run.settings.keep;
  }
  return run.outcome != RunOutcome::kNone ? Stamp::never()
                                          : std::min(end_of_time(run), end_of_idleness(run));
}

RunOutcome outcome_of(const Counts& counts) {
  return counts.failed + counts.lost + counts.not_run > 0 ? RunOutcome::kFailed
         : counts.cancelled > 0                           ? RunOutcome::kCancelled
                                                          : RunOutcome::kPassed;
}

}  // namespace

// A task that ends without having run, if there is one.
std::optional<TaskNumber> State::next_to_end(const Run& run) {
  if (run.record->outcome == RunOutcome::kNone) {
    return run.doomed.empty() ? std::nullopt : std::optional(*run.doomed.begin());
  }
  for (const std::set<TaskNumber>* const all : {&run.running, &run.delayed, &run.doomed}) {
    if (!all->empty()) {
      return *all->begin();
    }
  }
  if (!run.blocked.empty()) {
    return run.blocked.begin()->first;
  }
  return run.lines.empty() ? std::nullopt
                           : std::optional(run.lines.begin()->second.begin()->second.begin()->task);
}

// Does the remaining work of a run after each change of it.
void State::work(Run& run, const Moment& moment) {
  ++news_;
  ++run.pool->changes;
  touch(run);
  run.record->changed_at = moment.at;
  if (run.record->dropped) {
    if (!run.stopping.empty() || !purge(run)) {
      schedule(run);
    }
    return;
  }
  const bool is_over = run.record->outcome != RunOutcome::kNone;
  while (steps_left_ > 0) {
    const std::optional<TaskNumber> next = next_to_end(run);
    if (!next.has_value()) {
      break;
    }
    --steps_left_;
    end_unrun(run, *next, is_over ? Verdict::kCancelled : Verdict::kNotRun, moment);
  }
  finish_if_done(run, moment);
  schedule(run);
}

void State::finish_if_done(Run& run, const Moment& moment) {
  RunRecord& record = *run.record;
  const bool is_whole = record.state == RunState::kSealed ||
                        (record.state == RunState::kOpen && record.outcome != RunOutcome::kNone);
  if (is_whole && record.counts.living() == 0) {
    record.state = RunState::kEnded;
    record.outcome =
        record.outcome == RunOutcome::kNone ? outcome_of(record.counts) : record.outcome;
    record.ended_at = moment.at;
  }
}

bool State::purge(Run& run) {
  const std::string tasks = run_key(Kind::kTask, run.number);
  for (;; --steps_left_) {
    KeyParts parts;
    const Table::Cursor first = table_.at_or_after(tasks);
    if (!first.valid() || !first.key().starts_with(tasks)) {
      break;
    }
    if (steps_left_ == 0) {
      return false;
    }
    (void)parse_key(first.key(), parts);
    leave(run, task_of(run, parts.task));
    std::string task = task_key(run.number, parts.task, Part::kSpec);
    task.pop_back();
    for (Table::Cursor at = first; at.valid() && at.key().starts_with(task);
         at = table_.at_or_after(task)) {
      table_.erase(std::string(at.key()));
    }
  }
  const std::string unfit = run_key(Kind::kUnfit, run.number);
  for (Table::Cursor at = table_.at_or_after(unfit); at.valid() && at.key().starts_with(unfit);
       at = table_.at_or_after(unfit)) {
    table_.erase(std::string(at.key()));
  }
  if (run.has_work) {
    due_.remove(Stamp(), work_item(run.number));
  }
  if (run.deadline != Stamp::never()) {
    due_.remove(run.deadline, run_key(Kind::kRun, run.number));
  }
  table_.erase(run_key(Kind::kShared, run.number));
  table_.erase(run_key(Kind::kRun, run.number));
  std::erase(touched_runs_, &run);
  Pool& pool = *run.pool;
  --pool.runs;
  runs_.erase(run.number);
  forget_if_unused(pool);
  return true;
}

// Tells Due when to come back to a run.
void State::schedule(Run& run) {
  const std::string key = run_key(Kind::kRun, run.number);
  const Stamp deadline = deadline_of(*run.record);
  if (deadline != run.deadline) {
    if (run.deadline != Stamp::never()) {
      due_.remove(run.deadline, key);
    }
    if (deadline != Stamp::never()) {
      due_.add(deadline, key);
    }
    run.deadline = deadline;
  }
  const bool has_work = run.record->dropped ? run.stopping.empty() : next_to_end(run).has_value();
  if (has_work != run.has_work) {
    has_work ? due_.add(Stamp(), work_item(run.number))
             : due_.remove(Stamp(), work_item(run.number));
    run.has_work = has_work;
  }
}

// ---- time ---------------------------------------------------------------------------------------

Answer State::run(const RunDue& command, const Moment& moment) {
  const Stamp through = std::min(command.through, moment.at);
  const RenewedLeases renewed(command.heard);
  Ran ran;
  for (; ran.count < command.limit && steps_left_ > 0 && due_.next() <= through; ++ran.count) {
    push(run_first_due(renewed, moment), moment);
  }
  return ran;
}

// Returns the name of the pool.
std::string State::run_first_due(const RenewedLeases& renewed, const Moment& moment) {
  const std::string key(due_.first_item());
  KeyParts parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  if (parts.kind == Kind::kWorker) {
    Worker& worker = *find_worker(parts.pool, parts.name);
    const auto lease_end = renewed.end_of(key, worker.record->lease, moment.at);
    if (lease_end.has_value() && !MUTANT(task_ignores_heartbeats)) {
      extend(worker, pools_.find(parts.pool)->second, *lease_end);
    } else {
      lost_workers_ = {lost_workers_.count + 1, std::string(parts.name), std::string(parts.pool)};
      (void)remove_worker(parts.pool, parts.name, moment);
    }
    return std::string(parts.pool);
  }
  Run& run = *find_run(parts.run);
  std::string pool(run.pool->name);
  if (parts.kind == Kind::kTask) {
    const Task task = task_of(run, parts.task);
    if (task.course.state == TaskState::kDelayed) {
      Course next = task.course;
      next.state = TaskState::kWaiting;
      next.until = {};
      change(run, task, next);
    } else {
      Try result = task.course.last;
      result.verdict = Verdict::kTimedOut;
      result.stopping = true;
      (void)settle(run, task, result, moment);
    }
  } else if (parts.kind == Kind::kRun && run.record->state == RunState::kEnded) {
    drop(run, moment);
    return pool;
  } else if (parts.kind == Kind::kRun && run.deadline < end_of_time(*run.record)) {
    run.record->state = RunState::kSealed;
  } else if (parts.kind == Kind::kRun) {
    stop(run, RunOutcome::kTimedOut);
  }
  work(run, moment);
  return pool;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now, .limit = limits::kExpireItemsMax}, command);
  return command;
}

DueStep State::due_step(Stamp now, const Heard& heard) const {
  const auto lease_of = [this](std::string_view item) {
    KeyParts parts;
    (void)parse_key(item, parts);
    return parts.kind == Kind::kWorker
               ? std::optional(find_worker(parts.pool, parts.name)->record->lease)
               : std::nullopt;
  };
  return step_beside_workers<Command>(
      due_, RunDue{.through = now, .limit = limits::kExpireItemsMax}, kService, heard, lease_of);
}

void State::subjects(const Query& query, std::vector<std::string>& out) const {
  if (const Beat* const beat = std::get_if<Beat>(&query)) {
    const Worker* const worker = find_worker(beat->pool, beat->worker);
    if (worker != nullptr &&
        (beat->instance.none() || beat->instance == worker->record->instance)) {
      out.push_back(worker_key(beat->pool, beat->worker));
    }
  }
}

bool State::has_subject(std::string_view subject) const { return table_.find(subject).has_value(); }

}  // namespace quorate::service::task
