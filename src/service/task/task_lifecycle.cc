// SPDX-License-Identifier: Apache-2.0
#include "service/task/task_lifecycle.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/task/fit.h"

namespace quorate::service::task {
namespace {

// The duration that is assumed for a task without an estimate.
constexpr Duration kUnknownTime = Duration::millis(100);
// The backoff before a retry doubles with each failure, up to this limit. If the configured initial
// backoff already exceeds the limit, it is neither doubled nor shortened.
constexpr Duration kPauseMax = Duration::seconds(3'600);
// One command may cancel at most kTaskStepMax tasks. A task with many dependencies takes longer to
// decode, so every kOthersPerStep dependencies count as one more task towards that limit.
constexpr size_t kOthersPerStep = 50;

Duration time_of(const Submit::Task& task) {
  return task.expected == Duration() ? kUnknownTime : task.expected;
}

Duration pause_after(uint64_t failures, Duration first) {
  Duration pause = first;
  for (; failures > 1 && pause < kPauseMax && pause > Duration(); --failures) {
    pause = std::min(pause * 2, kPauseMax);
  }
  return pause;
}

// Returns the counter of the tasks that ended with this verdict.
uint64_t& place_of(TaskCounts& counts, Verdict verdict) {
  switch (verdict) {
    case Verdict::kSkipped: return counts.skipped;
    case Verdict::kFailed:
    case Verdict::kCrashed:
    case Verdict::kTimedOut: return counts.failed;
    case Verdict::kLost: return counts.lost;
    case Verdict::kCancelled: return counts.cancelled;
    case Verdict::kNotRun: return counts.not_run;
    default: return counts.passed;
  }
}

// Returns the time at which the cluster declares the attempt timed out, or zero if the task has no
// time limit. Normally the worker enforces the limit. This deadline is a fallback for a worker that
// still sends heartbeats but does not stop the task.
Stamp result_deadline(const Submit::Task& task, Stamp started_at) {
  constexpr Duration kResultGrace = Duration::seconds(60);
  if (task.time_limit == Duration()) {
    return Stamp();
  }
  return started_at + task.time_limit + kResultGrace;
}

void enter_stopping(Run& run, const Task& task, const AttemptRecord& attempt) {
  RequirementClass& shape = run.pool->shape_of(task.spec);
  ++shape.tasks;
  run.stopping.emplace(task.number, attempt.token);
  run.occupy(task.number, attempt, shape);
}

}  // namespace

// ---- indexes -----------------------------------------------------------------------------------

// Adds a task to the in-memory counters and indexes that match its state. leave() is the exact
// inverse.
void TaskLifecycle::enter(Run& run, const Task& task) {
  const TaskStatus& task_status = task.task_status;
  RunRecord& record = *run.record;
  if (!task_status.changed.none()) {
    auto& events = task_status.state == TaskState::kEnded ? run.ended : run.changed;
    events.emplace_hint(events.end(), task_status.changed, task.number);
  }
  if (task_status.state == TaskState::kEnded) {
    ++place_of(record.counts, task_status.last.verdict);
    if (task_status.flaky) {
      ++record.counts.flaky;
    }
    return;
  }
  record.expected_left = record.expected_left + counted(task.spec.expected);
  RequirementClass& shape = run.pool->shape_of(task.spec);
  ++shape.tasks;
  if (task_status.until != Stamp()) {
    due_.add(task_status.until, task_key(run.number, task.number, TaskRecordKind::kStatus));
  }
  if (task_status.state == TaskState::kRunning) {
    ++record.counts.running;
    run.running.insert(task.number);
    run.occupy(task.number, task_status.last, shape);
  } else if (task_status.state == TaskState::kDelayed) {
    ++record.counts.waiting;
    run.delayed.insert(task.number);
  } else {
    wait_or_block(run, task, shape);
  }
}

void TaskLifecycle::leave(Run& run, const Task& task) {
  const TaskStatus& task_status = task.task_status;
  RunRecord& record = *run.record;
  if (!task_status.changed.none()) {
    (task_status.state == TaskState::kEnded ? run.ended : run.changed).erase(task_status.changed);
  }
  if (task_status.state == TaskState::kEnded) {
    --place_of(record.counts, task_status.last.verdict);
    if (task_status.flaky) {
      --record.counts.flaky;
    }
    return;
  }
  record.expected_left = record.expected_left - counted(task.spec.expected);
  RequirementClass& shape = run.pool->shape_of(task.spec);
  if (task_status.until != Stamp()) {
    due_.remove(task_status.until, task_key(run.number, task.number, TaskRecordKind::kStatus));
  }
  if (task_status.state == TaskState::kRunning) {
    --record.counts.running;
    run.running.erase(task.number);
    run.vacate(task.number, task_status.last);
  } else if (task_status.state == TaskState::kDelayed) {
    --record.counts.waiting;
    run.delayed.erase(task.number);
  } else if (run.blocked.erase(task.number) + run.doomed.erase(task.number) > 0) {
    --record.counts.blocked;
  } else {
    run.leave_line(task, shape);
  }
  run.pool->release(shape);
}

// Queues the task for a worker, or blocks it until its dependencies have ended. The dependencies of
// a task that has been leased before are not checked again.
void TaskLifecycle::wait_or_block(Run& run, const Task& task, RequirementClass& shape) {
  std::map<TaskNumber, bool> others;  // the dependencies; true if the dependency must succeed
  if (task.task_status.changed.none() && !MUTANT(task_forgets_the_order)) {
    for (const TaskNumber other : task.spec.after) {
      others[other] = false;
    }
    for (const TaskNumber other : task.spec.after_success) {
      others[other] = true;
    }
  }
  bool is_doomed = false;
  std::erase_if(others, [&](const auto& other) {
    const TaskStatus task_status = scheduler_.task_status_of(run.number, other.first);
    const bool has_ended = task_status.state == TaskState::kEnded;
    is_doomed = is_doomed || (has_ended && !is_success(task_status.last.verdict) && other.second);
    return has_ended;
  });
  if (others.empty() && !is_doomed) {
    run.stand_in_line(task, shape);
    return;
  }
  ++run.record->counts.blocked;
  // `followers` lists the dependents of each task. Its lists count against a limit, so they must be
  // equally long on all replicas. Therefore add this task even if a dependency has already failed.
  // If we skipped it, a replica that restores a snapshot after the failure would have shorter lists
  // than a replica that added the task before the failure.
  for (const auto& [other, needs_success] : others) {
    run.followers[other].push_back({task.number, needs_success});
  }
  if (is_doomed) {
    run.doomed.insert(task.number);
  } else {
    run.blocked.emplace(task.number, others.size());
  }
}

// Updates the dependents of the task `ended`. A dependent is queued once all its dependencies have
// ended. If `ended` did not succeed, dependents that required its success will never run.
void TaskLifecycle::release_followers(Run& run, TaskNumber ended, bool is_success) {
  const auto found = run.followers.find(ended);
  if (found == run.followers.end()) {
    return;
  }
  const std::vector<Dependent> followers = std::move(found->second);
  run.followers.erase(found);
  for (const auto& [number, needs_success] : followers) {
    scheduler_.yields().add(2);
    const auto blocked = run.blocked.find(number);
    if (blocked == run.blocked.end()) {
      continue;  // the dependent task was cancelled, or another dependency has failed
    }
    if (!is_success && needs_success) {
      run.blocked.erase(blocked);
      run.doomed.insert(number);
    } else if (--blocked->second == 0) {
      run.blocked.erase(blocked);
      --run.record->counts.blocked;
      const Task task = scheduler_.task_of(run, number);
      run.stand_in_line(task, run.pool->shape_of(task.spec));
    }
  }
}

// Moves the task to the state `next`. Invalidates the views in `task` and `next`.
void TaskLifecycle::change(Run& run, const Task& task, const TaskStatus& next) {
  RequirementClass& shape = run.pool->shape_of(task.spec);
  const size_t dependencies = task.spec.after.size() + task.spec.after_success.size();
  scheduler_.yields().add(kChangeSteps + (shape.key.size() + dependencies) / 8);
  ++shape.tasks;  // keeps the shape alive between leave() and enter()
  leave(run, task);
  enter(run, {task.number, task.spec, next});
  run.pool->release(shape);
  table_.put(task_key(run.number, task.number, TaskRecordKind::kStatus), encoded(next));
}

void TaskLifecycle::add(Run& run, TaskNumber number, const Submit::Task& given) {
  Task task = {.number = number, .spec = given};
  const std::string_view suite = run.record->settings.suite;
  if (given.expected == Duration() && !suite.empty()) {
    // Copy the duration estimate from the suite's history into the task. Waiting tasks are sorted
    // by this estimate, so it must not change when the history does.
    task.spec.expected = suites_.expected(test_key(run.pool->name, suite, given.name));
  }
  run.record->tasks = number.value();
  run.index_name(task);
  enter(run, task);
  table_.put(task_key(run.number, number, TaskRecordKind::kSpec), encoded(task.spec));
}

void TaskLifecycle::erase(Run& run, TaskNumber number) {
  const Task task = scheduler_.task_of(run, number);
  run.by_name.erase(std::string(task.spec.name));
  leave(run, task);
  std::string prefix = task_key(run.number, number, TaskRecordKind::kSpec);
  // Without its last byte, the key is the prefix of all records of the task.
  prefix.pop_back();
  erase_all(table_, prefix);
}

// ---- attempts ----------------------------------------------------------------------------------

// Copies the task's latest attempt to a separate record before a new attempt overwrites it, so that
// a late result can still be matched to the old attempt.
void TaskLifecycle::keep_last_try(const Run& run, TaskNumber number,
                                  const TaskStatus& task_status) {
  if (!task_status.last.token.none()) {
    table_.put(try_key({run.number, number, task_status.last.token}), encoded(task_status.last));
  }
}

void TaskLifecycle::lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
                          const ApplyContext& context) {
  keep_last_try(run, number, scheduler_.task_status_of(run.number, number));
  const Task task = scheduler_.task_of(run, number);
  run.charge(task.spec, time_of(task.spec), {});
  ++run.record->counts.attempts;
  ++scheduler_.touch_totals().attempts;
  TaskStatus next = task.task_status;
  next.state = TaskState::kRunning;
  ++next.tries;
  // Clients page through task changes by sequence number, so each change needs a unique number. The
  // attempt's token can serve as that number. But the tasks of a batch share a token, so all except
  // the first get a new number.
  if (run.changed.contains(token)) {
    next.changed = run.next_sequence(context);
  } else {
    next.changed = token;
  }
  next.until = result_deadline(task.spec, context.at);
  next.last = {.token = token,
               .worker = worker.name,
               .lease = worker.record->leases,
               .started_at = context.at};
  change(run, task, next);
}

// Ends the newest attempt of a task. The task is then retried, or ends with this verdict.
ResultDisposition TaskLifecycle::record_result(Run& run, const Task& task,
                                               const AttemptRecord& result,
                                               const ApplyContext& context, bool is_final) {
  const RunSettings& settings = run.record->settings;
  const bool is_lost = result.verdict == Verdict::kLost;
  const bool has_failed = is_failure(result.verdict);
  run.charge(task.spec, result.duration, time_of(task.spec));
  TaskStatus next = task.task_status;
  next.last = result;
  next.changed = run.next_sequence(context);
  next.until = {};
  if (is_lost) {
    ++next.losses;
    ++run.record->counts.attempts_lost;
  }
  if (has_failed) {
    ++next.failures;
  }
  // touch_totals() marks the record of totals as dirty. That is needed even if no worker was lost,
  // because suites_.remember() below may change another field of that record: the position at which
  // old test histories are evicted next.
  scheduler_.touch_totals().attempts_lost += is_lost ? 1 : 0;
  const TaskNumber number = task.number;
  const uint64_t retries = task.spec.retries.value_or(settings.retries);
  // A lost worker does not use up the task's retries; losses have their own limit.
  const bool runs_again = is_lost ? next.losses < limits::kTaskLossesMax
                                  : has_failed && !is_final && next.failures <= retries;
  if (runs_again && run.record->outcome == RunOutcome::kNone) {
    Duration pause;
    if (MUTANT(task_loses_tasks_of_lost_workers) && is_lost) {
      pause = Duration::seconds(86'400);
    } else if (is_lost) {
      pause = Duration();
    } else {
      pause = pause_after(next.failures, settings.backoff);
    }
    next.state = pause == Duration() ? TaskState::kWaiting : TaskState::kDelayed;
    next.until = pause == Duration() ? Stamp() : context.at + pause;
    change(run, task, next);
    if (next.last.stopping) {
      begin_stopping(run, number);
    }
    return ResultDisposition::kRepeated;
  }
  next.state = TaskState::kEnded;
  next.flaky = is_success(result.verdict) && next.failures > 0;
  const bool has_run =
      has_failed || (is_success(result.verdict) && result.verdict != Verdict::kSkipped);
  // Build the key first: change() invalidates `task.spec.name`, which points into the table.
  std::string test;
  if (!settings.suite.empty() && has_run) {
    test = test_key(run.pool->name, settings.suite, task.spec.name);
  }
  const SuiteHistory::Outcome outcome = {result.duration, has_failed, next.flaky};
  const bool is_good = is_success(result.verdict);
  change(run, task, next);
  if (next.last.stopping) {
    begin_stopping(run, number);
  }
  release_followers(run, number, is_good);
  if (!test.empty()) {
    suites_.remember(test, outcome, context.at);
  }
  const uint64_t failed = run.record->counts.failed + run.record->counts.lost;
  if (settings.failures_max != 0 && failed >= settings.failures_max) {
    run.stop(RunOutcome::kFailed);
  }
  return ResultDisposition::kCounted;
}

void TaskLifecycle::lose(Run& run, TaskNumber number, const ApplyContext& context) {
  const Task task = scheduler_.task_of(run, number);
  AttemptRecord result = task.task_status.last;
  result.verdict = Verdict::kLost;
  record_result(run, task, result, context);
}

void TaskLifecycle::run_due(Run& run, TaskNumber number, const ApplyContext& context) {
  const Task task = scheduler_.task_of(run, number);
  if (task.task_status.state == TaskState::kDelayed) {
    TaskStatus next = task.task_status;
    next.state = TaskState::kWaiting;
    next.until = {};
    change(run, task, next);
  } else {
    AttemptRecord result = task.task_status.last;
    result.verdict = Verdict::kTimedOut;
    result.stopping = true;
    record_result(run, task, result, context);
  }
}

uint64_t TaskLifecycle::end_unrun(Run& run, TaskNumber number, Verdict verdict,
                                  const ApplyContext& context) {
  const TaskStatus before = scheduler_.task_status_of(run.number, number);
  const bool was_running = before.state == TaskState::kRunning;
  if (!was_running) {
    keep_last_try(run, number, before);
  }
  const Task task = scheduler_.task_of(run, number);
  const size_t others = task.spec.after.size() + task.spec.after_success.size();
  TaskStatus next = task.task_status;
  next.state = TaskState::kEnded;
  next.changed = run.next_sequence(context);
  next.until = {};
  if (!was_running) {
    next.last = AttemptRecord();
  }
  next.last.verdict = verdict;
  next.last.stopping = was_running && !MUTANT(task_frees_what_still_runs);
  change(run, task, next);
  if (next.last.stopping) {
    begin_stopping(run, number);
  }
  release_followers(run, number, false);
  return others / kOthersPerStep;
}

// Undoes the lease of a task that the worker hands back without having started it. If the task had
// an earlier attempt, that attempt becomes its newest one again.
bool TaskLifecycle::give_back(const AttemptId& attempt, const ApplyContext& context) {
  Run* const run = scheduler_.find_run(attempt.run);
  if (run == nullptr || !run->running.contains(attempt.task)) {
    return false;
  }
  TaskStatus next = scheduler_.task_status_of(attempt.run, attempt.task);
  if (next.last.token != attempt.token) {
    return false;
  }
  --next.tries;
  next.state = TaskState::kWaiting;
  next.changed = run->next_sequence(context);
  next.until = {};
  next.last = {};
  const std::string key = try_key(attempt);
  const Table::Cursor before = table_.before(key);
  std::string old_key;
  std::string old;
  if (before.valid() && before.key().starts_with(
                            task_key(attempt.run, attempt.task, TaskRecordKind::kAttemptRecord))) {
    old_key = before.key();
    old = before.record();
    next.last = parsed<AttemptRecord>(old);
  }
  const Task task = scheduler_.task_of(*run, attempt.task);
  run->charge(task.spec, {}, time_of(task.spec));
  change(*run, task, next);
  if (!old_key.empty()) {
    table_.erase(old_key);
  }
  return true;
}

bool TaskLifecycle::resume(Run& run, const AttemptId& attempt, const Worker& worker,
                           const ApplyContext& context) {
  if (!has_task(run, attempt.task)) {
    return false;
  }
  const Task task = scheduler_.task_of(run, attempt.task);
  const TaskStatus& task_status = task.task_status;
  if (task_status.state == TaskState::kEnded || task_status.last.token != attempt.token ||
      task_status.last.verdict != Verdict::kLost || task_status.last.worker != worker.name ||
      !fits_now(*run.pool, worker, parsed<Requirements>(needs_key(task.spec)))) {
    return false;
  }
  TaskStatus next = task_status;
  next.state = TaskState::kRunning;
  next.changed = run.next_sequence(context);
  next.until = result_deadline(task.spec, next.last.started_at);
  next.last.verdict = Verdict::kNone;
  // The worker was declared lost and has registered again, so the numbering of its leases has
  // restarted. Give this lease a current number. The worker fetches only leases above the largest
  // number that it has seen, so the old, larger number would make the worker skip new leases.
  next.last.lease = worker.record->leases;
  change(run, task, next);
  return true;
}

// Handles a result from a worker. If the worker had been declared lost, its result still counts,
// provided that no new attempt of the task has begun. Any other late result is stored, but marked
// as superseded.
ResultDisposition TaskLifecycle::report(Run& run, const TaskResult& result,
                                        const ApplyContext& context) {
  const AttemptId& attempt = result.attempt;
  const Task task = scheduler_.task_of(run, attempt.task);
  const bool is_newest = task.task_status.last.token == attempt.token;
  const std::string key = try_key(attempt);
  const auto older = table_.find(key);
  if (!is_newest && !older.has_value()) {
    return ResultDisposition::kUnknown;
  }
  AttemptRecord now = older.has_value() ? parsed<AttemptRecord>(*older) : task.task_status.last;
  const bool is_open = now.verdict == Verdict::kNone || now.verdict == Verdict::kLost;
  const bool counts =
      is_newest && !older.has_value() && is_open && task.task_status.state != TaskState::kEnded;
  const bool is_loss = result.verdict == Verdict::kLost;
  if ((!is_open && now.verdict != Verdict::kCancelled) ||
      (is_loss && now.verdict == Verdict::kLost)) {
    return ResultDisposition::kKnown;
  }
  if (is_loss && !counts) {
    return ResultDisposition::kSuperseded;  // a late report of "lost" has nothing worth storing
  }
  now.verdict = result.verdict;
  now.duration = result.duration;
  now.code = result.code;
  now.message = fitting(result.message);
  now.output = fitting(result.output);
  now.output_size = result.output_size;
  if (counts || MUTANT(task_counts_late_results)) {
    now.value = fitting(result.value);
    if (Worker* const worker = scheduler_.find_worker(run.pool->name, now.worker)) {
      ++worker->record->done;
      if (is_failure(result.verdict)) {
        ++worker->record->failed;
      }
      scheduler_.touch(*worker);
    }
    return record_result(run, task, now, context, result.is_final);
  }
  now.superseded = true;
  ++run.record->counts.superseded;
  ++scheduler_.touch_totals().superseded;
  scheduler_.touch(run);
  table_.put(key, encoded(now));
  return ResultDisposition::kSuperseded;
}

// Returns `text`, or "" if storing it would exceed the size limit of the state machine's table.
std::string_view TaskLifecycle::fitting(std::string_view text) const {
  return scheduler_.has_room(text.size()) ? text : std::string_view();
}

// ---- stopping attempts -------------------------------------------------------------------------

void TaskLifecycle::begin_stopping(Run& run, TaskNumber number) {
  const Task task = scheduler_.task_of(run, number);
  enter_stopping(run, task, task.task_status.last);
}

// An attempt that was cancelled or timed out is marked `stopping` while its process may still be
// running. This function clears that flag. The newest attempt of a task is stored in the task's
// state (TaskStatus), while an older attempt has a record of its own.
bool TaskLifecycle::end_stopping(Run& run, const AttemptId& attempt) {
  if (run.stopping.erase({attempt.task, attempt.token}) == 0) {
    return false;
  }
  Task task = scheduler_.task_of(run, attempt.task);
  std::string key = task_key(attempt.run, attempt.task, TaskRecordKind::kStatus);
  std::string record;
  if (AttemptRecord& last = task.task_status.last; last.token == attempt.token) {
    run.vacate(attempt.task, last);
    last.stopping = false;
    record = encoded(task.task_status);
  } else {
    key = try_key(attempt);
    AttemptRecord other = parsed<AttemptRecord>(*table_.find(key));
    run.vacate(attempt.task, other);
    other.stopping = false;
    record = encoded(other);
  }
  run.pool->release(run.pool->shape_of(task.spec));
  table_.put(key, record);
  return true;
}

// ---- restoring ---------------------------------------------------------------------------------

// In a snapshot, a task's definition comes before its state (TaskStatus). So the task is first
// indexed as new, and indexed again when its state record arrives.
bool TaskLifecycle::restore(const ParsedTableKey& parts, std::string_view record) {
  Run* const run = scheduler_.find_run(parts.run);
  if (run == nullptr || parts.task.value() > run->record->tasks) {
    return false;
  }
  Task task = {.number = parts.task};
  if (parts.part == TaskRecordKind::kAttemptRecord) {
    AttemptRecord other;
    if (!read_value(record, other)) {
      return false;
    }
    return !other.stopping || restore_stopping(*run, parts.task, other);
  }
  if (parts.part == TaskRecordKind::kSpec) {
    if (!read_value(record, task.spec)) {
      return false;
    }
    run->index_name(task);
    enter(*run, task);
    return true;
  }
  const auto spec = table_.find(task_key(parts.run, parts.task, TaskRecordKind::kSpec));
  if (!spec.has_value() || !read_value(record, task.task_status)) {
    return false;
  }
  task.spec = parsed<Submit::Task>(*spec);
  const TaskStatus& task_status = task.task_status;
  if (task_status.until == Stamp::never() || task_status.state == TaskState::kBlocked ||
      (task_status.state == TaskState::kRunning &&
       scheduler_.find_worker(run->pool->name, task_status.last.worker) == nullptr)) {
    return false;
  }
  leave(*run, {task.number, task.spec, {}});
  enter(*run, task);
  return !task_status.last.stopping || restore_stopping(*run, parts.task, task_status.last);
}

bool TaskLifecycle::restore_stopping(Run& run, TaskNumber number, const AttemptRecord& attempt) {
  const auto spec = table_.find(task_key(run.number, number, TaskRecordKind::kSpec));
  if (!spec.has_value() || scheduler_.find_worker(run.pool->name, attempt.worker) == nullptr) {
    return false;
  }
  enter_stopping(run, {.number = number, .spec = parsed<Submit::Task>(*spec)}, attempt);
  return true;
}

}  // namespace quorate::service::task
