// SPDX-License-Identifier: Apache-2.0
#include "service/task/task_lifecycle.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/task/worker_matching.h"

namespace quorate::service::task {
namespace {

// The duration that is assumed for a task without an estimate.
constexpr Duration kDefaultTaskDuration = Duration::millis(100);
// The backoff before a retry doubles with each failure, up to this limit. If the configured initial
// backoff already exceeds the limit, it is neither doubled nor shortened.
constexpr Duration kBackoffMax = Duration::seconds(3'600);
// One command may cancel at most kTasksPerCommandMax tasks. A task with many dependencies takes
// longer to decode, so every kDependenciesPerStep dependencies count as one more task towards that
// limit.
constexpr size_t kDependenciesPerStep = 50;
// Nodes below this format level cannot decode a lease that says that its task holds locks.
constexpr uint8_t kHasLocksLevel = 4;
// Nodes below this format level cannot decode the times of a task's creation and end.
constexpr uint8_t kTaskTimesLevel = 5;

Stamp time_to_record(const ApplyContext& context) {
  return context.level >= kTaskTimesLevel ? context.at : Stamp();
}

Duration estimated_duration(const Submit::Task& task) {
  return task.expected_duration == Duration() ? kDefaultTaskDuration : task.expected_duration;
}

Duration backoff_after(uint64_t failures, Duration initial_backoff) {
  Duration backoff = initial_backoff;
  for (; failures > 1 && backoff < kBackoffMax && backoff > Duration(); --failures) {
    backoff = std::min(backoff * 2, kBackoffMax);
  }
  return backoff;
}

// Returns the counter of the tasks that ended with this verdict.
uint64_t& verdict_counter(TaskCounts& counts, Verdict verdict) {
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

void index_stopping_attempt(Run& run, const Task& task, const AttemptRecord& attempt) {
  RequirementClass& requirement_class = run.pool->requirement_class_of(task.spec);
  ++requirement_class.ref_count;
  run.stopping.emplace(task.number, attempt.token);
  run.reserve_resources(task.number, attempt, requirement_class);
}

}  // namespace

// ---- indexes ------------------------------------------------------------------------------------

// Adds a task to the in-memory counters and indexes that match its state. remove_from_indexes() is
// the exact inverse.
void TaskLifecycle::add_to_indexes(Run& run, const Task& task) {
  const TaskStatus& task_status = task.task_status;
  RunRecord& record = *run.record;
  if (!task_status.change_sequence.none()) {
    auto& events =
        task_status.state == TaskState::kEnded ? run.ended_by_sequence : run.unfinished_by_sequence;
    events.emplace_hint(events.end(), task_status.change_sequence, task.number);
  }
  if (task_status.state == TaskState::kEnded) {
    ++verdict_counter(record.counts, task_status.last_attempt.verdict);
    if (task_status.flaky) {
      ++record.counts.flaky;
    }
    return;
  }
  record.expected_remaining =
      record.expected_remaining + capped_duration(task.spec.expected_duration);
  RequirementClass& requirement_class = run.pool->requirement_class_of(task.spec);
  ++requirement_class.ref_count;
  if (task_status.deadline != Stamp()) {
    timers_.add(task_status.deadline, task_key(run.number, task.number, TaskRecordKind::kStatus));
  }
  if (task_status.state == TaskState::kRunning) {
    ++record.counts.running;
    run.running.insert(task.number);
    run.reserve_resources(task.number, task_status.last_attempt, requirement_class);
  } else if (task_status.state == TaskState::kDelayed) {
    ++record.counts.waiting;
    run.delayed.insert(task.number);
  } else {
    enqueue_or_block(run, task, requirement_class);
  }
}

void TaskLifecycle::remove_from_indexes(Run& run, const Task& task) {
  const TaskStatus& task_status = task.task_status;
  RunRecord& record = *run.record;
  if (!task_status.change_sequence.none()) {
    (task_status.state == TaskState::kEnded ? run.ended_by_sequence : run.unfinished_by_sequence)
        .erase(task_status.change_sequence);
  }
  if (task_status.state == TaskState::kEnded) {
    --verdict_counter(record.counts, task_status.last_attempt.verdict);
    if (task_status.flaky) {
      --record.counts.flaky;
    }
    return;
  }
  record.expected_remaining =
      record.expected_remaining - capped_duration(task.spec.expected_duration);
  RequirementClass& requirement_class = run.pool->requirement_class_of(task.spec);
  if (task_status.deadline != Stamp()) {
    timers_.remove(task_status.deadline,
                   task_key(run.number, task.number, TaskRecordKind::kStatus));
  }
  if (task_status.state == TaskState::kRunning) {
    --record.counts.running;
    run.running.erase(task.number);
    run.release_resources(task.number, task_status.last_attempt);
  } else if (task_status.state == TaskState::kDelayed) {
    --record.counts.waiting;
    run.delayed.erase(task.number);
  } else if (run.blocked.erase(task.number) + run.unrunnable.erase(task.number) > 0) {
    --record.counts.blocked;
  } else {
    run.dequeue_task(task, requirement_class);
  }
  run.pool->release(requirement_class);
}

// Queues the task for a worker, or blocks it until its dependencies have ended. The dependencies of
// a task that has been leased before are not checked again.
void TaskLifecycle::enqueue_or_block(Run& run, const Task& task,
                                     RequirementClass& requirement_class) {
  std::map<TaskNumber, bool> dependencies;  // the dependencies; true if the dependency must succeed
  if (task.task_status.change_sequence.none() && !MUTANT(task_forgets_the_order)) {
    for (const TaskNumber dependency : task.spec.after) {
      dependencies[dependency] = false;
    }
    for (const TaskNumber dependency : task.spec.after_success) {
      dependencies[dependency] = true;
    }
  }
  bool has_failed_dependency = false;
  std::erase_if(dependencies, [&](const auto& dependency) {
    const TaskStatus task_status = scheduler_.task_status_of(run.number, dependency.first);
    const bool has_ended = task_status.state == TaskState::kEnded;
    has_failed_dependency =
        has_failed_dependency ||
        (has_ended && !is_success(task_status.last_attempt.verdict) && dependency.second);
    return has_ended;
  });
  if (dependencies.empty() && !has_failed_dependency) {
    run.enqueue_task(task, requirement_class);
    return;
  }
  ++run.record->counts.blocked;
  // `dependents` lists the dependents of each task. Its lists count against a limit, so they must
  // be equally long on all replicas. Therefore add this task even if a dependency has already
  // failed. If we skipped it, a replica that restores a snapshot after the failure would have
  // shorter lists than a replica that added the task before the failure.
  for (const auto& [dependency, needs_success] : dependencies) {
    run.dependents[dependency].push_back({task.number, needs_success});
  }
  if (has_failed_dependency) {
    run.unrunnable.insert(task.number);
  } else {
    run.blocked.emplace(task.number, dependencies.size());
  }
}

// Updates the dependents of the task `ended`. A dependent is queued once all its dependencies have
// ended. If `ended` did not succeed, dependents that required its success will never run.
void TaskLifecycle::update_dependents(Run& run, TaskNumber ended, bool is_success) {
  const auto found = run.dependents.find(ended);
  if (found == run.dependents.end()) {
    return;
  }
  const std::vector<Dependent> dependents = std::move(found->second);
  run.dependents.erase(found);
  for (const auto& [number, needs_success] : dependents) {
    scheduler_.yields().add(2);
    const auto blocked = run.blocked.find(number);
    if (blocked == run.blocked.end()) {
      continue;  // the dependent task was cancelled, or another dependency has failed
    }
    if (!is_success && needs_success) {
      run.blocked.erase(blocked);
      run.unrunnable.insert(number);
    } else if (--blocked->second == 0) {
      run.blocked.erase(blocked);
      --run.record->counts.blocked;
      const Task task = scheduler_.task_of(run, number);
      run.enqueue_task(task, run.pool->requirement_class_of(task.spec));
    }
  }
}

// Moves the task to the state `next`. Invalidates the views in `task` and `next`.
void TaskLifecycle::set_status(Run& run, const Task& task, const TaskStatus& next) {
  RequirementClass& requirement_class = run.pool->requirement_class_of(task.spec);
  const size_t dependencies = task.spec.after.size() + task.spec.after_success.size();
  scheduler_.yields().add(kChangeSteps + (requirement_class.key.size() + dependencies) / 8);
  ++requirement_class
        .ref_count;  // keeps the shape alive between remove_from_indexes() and add_to_indexes()
  remove_from_indexes(run, task);
  add_to_indexes(run, {task.number, task.spec, next});
  run.pool->release(requirement_class);
  table_.put(task_key(run.number, task.number, TaskRecordKind::kStatus), encode_record(next));
}

void TaskLifecycle::add(Run& run, TaskNumber number, const Submit::Task& spec,
                        const ApplyContext& context) {
  Task task = {.number = number, .spec = spec};
  task.spec.created_at = time_to_record(context);
  const std::string_view suite = run.record->settings.suite;
  if (spec.expected_duration == Duration() && !suite.empty()) {
    // Copy the duration estimate from the suite's history into the task. Waiting tasks are sorted
    // by this estimate, so it must not change when the history does.
    task.spec.expected_duration =
        suites_.expected_duration(test_key(run.pool->name, suite, spec.name));
  }
  run.record->tasks = number.value();
  run.index_name(task);
  add_to_indexes(run, task);
  table_.put(task_key(run.number, number, TaskRecordKind::kSpec), encode_record(task.spec));
}

void TaskLifecycle::erase(Run& run, TaskNumber number) {
  const Task task = scheduler_.task_of(run, number);
  run.tasks_by_name.erase(std::string(task.spec.name));
  remove_from_indexes(run, task);
  std::string prefix = task_key(run.number, number, TaskRecordKind::kSpec);
  // Without its last byte, the key is the prefix of all records of the task.
  prefix.pop_back();
  erase_prefix(table_, prefix);
}

// ---- attempts -----------------------------------------------------------------------------------

// Copies the task's latest attempt to a separate record before a new attempt overwrites it, so that
// a late result can still be matched to the old attempt.
void TaskLifecycle::archive_last_attempt(const Run& run, TaskNumber number,
                                         const TaskStatus& task_status) {
  if (!task_status.last_attempt.token.none()) {
    table_.put(attempt_key({run.number, number, task_status.last_attempt.token}),
               encode_record(task_status.last_attempt));
  }
}

void TaskLifecycle::lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
                          const ApplyContext& context) {
  archive_last_attempt(run, number, scheduler_.task_status_of(run.number, number));
  const Task task = scheduler_.task_of(run, number);
  run.charge_usage(task.spec, estimated_duration(task.spec), {});
  ++run.record->counts.attempts;
  ++scheduler_.mutable_totals().attempts;
  TaskStatus next = task.task_status;
  next.state = TaskState::kRunning;
  ++next.tries;
  next.has_locks = context.level >= kHasLocksLevel && !task.spec.locks.empty();
  // Clients page through task changes by sequence number, so each change needs a unique number. The
  // attempt's token can serve as that number. But the tasks of a batch share a token, so all except
  // the first get a new number.
  if (run.unfinished_by_sequence.contains(token)) {
    next.change_sequence = run.next_sequence(context);
  } else {
    next.change_sequence = token;
  }
  next.deadline = result_deadline(task.spec, context.at);
  next.last_attempt = {.token = token,
                       .worker = worker.name,
                       .lease_number = worker.record->last_lease_number,
                       .started_at = context.at};
  set_status(run, task, next);
}

// Ends the newest attempt of a task. The task is then retried, or ends with this verdict.
ResultDisposition TaskLifecycle::record_result(Run& run, const Task& task,
                                               const AttemptRecord& result,
                                               const ApplyContext& context, bool is_final) {
  const RunSettings& settings = run.record->settings;
  const bool is_lost = result.verdict == Verdict::kLost;
  const bool has_failed = is_failure(result.verdict);
  run.charge_usage(task.spec, result.duration, estimated_duration(task.spec));
  TaskStatus next = task.task_status;
  next.last_attempt = result;
  next.change_sequence = run.next_sequence(context);
  next.deadline = {};
  if (is_lost) {
    ++next.losses;
    ++run.record->counts.attempts_lost;
  }
  if (has_failed) {
    ++next.failures;
  }
  // mutable_totals() marks the record of totals as dirty. That is needed even if no worker was
  // lost, because suites_.record_outcome() below may change another field of that record: the
  // position at which old test histories are evicted next.
  scheduler_.mutable_totals().attempts_lost += is_lost ? 1 : 0;
  const TaskNumber number = task.number;
  const uint64_t retries = task.spec.retries.value_or(settings.retries);
  // A lost worker does not use up the task's retries; losses have their own limit.
  const bool will_retry = is_lost ? next.losses < limits::kTaskWorkerLossesMax
                                  : has_failed && !is_final && next.failures <= retries;
  if (will_retry && run.record->outcome == RunOutcome::kNone) {
    Duration backoff;
    if (MUTANT(task_loses_tasks_of_lost_workers) && is_lost) {
      backoff = Duration::seconds(86'400);
    } else if (is_lost) {
      backoff = Duration();
    } else {
      backoff = backoff_after(next.failures, settings.backoff);
    }
    next.state = backoff == Duration() ? TaskState::kWaiting : TaskState::kDelayed;
    next.deadline = backoff == Duration() ? Stamp() : context.at + backoff;
    set_status(run, task, next);
    if (next.last_attempt.stopping) {
      begin_stopping(run, number);
    }
    return ResultDisposition::kWillRetry;
  }
  next.state = TaskState::kEnded;
  next.ended_at = time_to_record(context);
  next.flaky = is_success(result.verdict) && next.failures > 0;
  const bool has_run =
      has_failed || (is_success(result.verdict) && result.verdict != Verdict::kSkipped);
  // Build the key first: set_status() invalidates `task.spec.name`, which points into the table.
  std::string history_key;
  if (!settings.suite.empty() && has_run) {
    history_key = test_key(run.pool->name, settings.suite, task.spec.name);
  }
  const SuiteHistory::Outcome outcome = {result.duration, has_failed, next.flaky};
  const bool succeeded = is_success(result.verdict);
  set_status(run, task, next);
  if (next.last_attempt.stopping) {
    begin_stopping(run, number);
  }
  update_dependents(run, number, succeeded);
  if (!history_key.empty()) {
    suites_.record_outcome(history_key, outcome, context.at);
  }
  const uint64_t failed = run.record->counts.failed + run.record->counts.lost;
  if (settings.failures_max != 0 && failed >= settings.failures_max) {
    run.stop(RunOutcome::kFailed);
  }
  return ResultDisposition::kCounted;
}

void TaskLifecycle::record_worker_lost(Run& run, TaskNumber number, const ApplyContext& context) {
  const Task task = scheduler_.task_of(run, number);
  AttemptRecord result = task.task_status.last_attempt;
  result.verdict = Verdict::kLost;
  record_result(run, task, result, context);
}

void TaskLifecycle::on_timer(Run& run, TaskNumber number, const ApplyContext& context) {
  const Task task = scheduler_.task_of(run, number);
  if (task.task_status.state == TaskState::kDelayed) {
    TaskStatus next = task.task_status;
    next.state = TaskState::kWaiting;
    next.deadline = {};
    set_status(run, task, next);
  } else {
    AttemptRecord result = task.task_status.last_attempt;
    result.verdict = Verdict::kTimedOut;
    result.stopping = true;
    record_result(run, task, result, context);
  }
}

uint64_t TaskLifecycle::abort_task(Run& run, TaskNumber number, Verdict verdict,
                                   const ApplyContext& context) {
  const TaskStatus before = scheduler_.task_status_of(run.number, number);
  const bool was_running = before.state == TaskState::kRunning;
  if (!was_running) {
    archive_last_attempt(run, number, before);
  }
  const Task task = scheduler_.task_of(run, number);
  const size_t dependency_count = task.spec.after.size() + task.spec.after_success.size();
  TaskStatus next = task.task_status;
  next.state = TaskState::kEnded;
  next.ended_at = time_to_record(context);
  next.change_sequence = run.next_sequence(context);
  next.deadline = {};
  if (!was_running) {
    next.last_attempt = AttemptRecord();
  }
  next.last_attempt.verdict = verdict;
  next.last_attempt.stopping = was_running && !MUTANT(task_frees_what_still_runs);
  set_status(run, task, next);
  if (next.last_attempt.stopping) {
    begin_stopping(run, number);
  }
  update_dependents(run, number, false);
  return dependency_count / kDependenciesPerStep;
}

// Undoes the lease of a task that the worker hands back without having started it. If the task had
// an earlier attempt, that attempt becomes its newest one again.
bool TaskLifecycle::undo_lease(const AttemptId& attempt, const ApplyContext& context) {
  Run* const run = scheduler_.find_run(attempt.run);
  if (run == nullptr || !run->running.contains(attempt.task)) {
    return false;
  }
  TaskStatus next = scheduler_.task_status_of(attempt.run, attempt.task);
  if (next.last_attempt.token != attempt.token) {
    return false;
  }
  --next.tries;
  next.state = TaskState::kWaiting;
  next.change_sequence = run->next_sequence(context);
  next.deadline = {};
  next.last_attempt = {};
  const std::string key = attempt_key(attempt);
  const Table::Cursor before = table_.before(key);
  std::string previous_key;
  std::string previous_record;
  if (before.valid() && before.key().starts_with(
                            task_key(attempt.run, attempt.task, TaskRecordKind::kAttemptRecord))) {
    previous_key = before.key();
    previous_record = before.record();
    next.last_attempt = decode_record<AttemptRecord>(previous_record);
  }
  const Task task = scheduler_.task_of(*run, attempt.task);
  run->charge_usage(task.spec, {}, estimated_duration(task.spec));
  set_status(*run, task, next);
  if (!previous_key.empty()) {
    table_.erase(previous_key);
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
  if (task_status.state == TaskState::kEnded || task_status.last_attempt.token != attempt.token ||
      task_status.last_attempt.verdict != Verdict::kLost ||
      task_status.last_attempt.worker != worker.name ||
      !fits_now(*run.pool, worker, decode_record<Requirements>(requirements_key(task.spec)))) {
    return false;
  }
  TaskStatus next = task_status;
  next.state = TaskState::kRunning;
  next.change_sequence = run.next_sequence(context);
  next.deadline = result_deadline(task.spec, next.last_attempt.started_at);
  next.last_attempt.verdict = Verdict::kNone;
  // The worker was declared lost and has registered again, so the numbering of its leases has
  // restarted. Give this lease a current number. The worker fetches only leases above the largest
  // number that it has seen, so the old, larger number would make the worker skip new leases.
  next.last_attempt.lease_number = worker.record->last_lease_number;
  set_status(run, task, next);
  return true;
}

// Handles a result from a worker. If the worker had been declared lost, its result still counts,
// provided that no new attempt of the task has begun. Any other late result is stored, but marked
// as superseded.
ResultDisposition TaskLifecycle::report(Run& run, const TaskResult& result,
                                        const ApplyContext& context) {
  const AttemptId& attempt = result.attempt;
  const Task task = scheduler_.task_of(run, attempt.task);
  const bool is_newest = task.task_status.last_attempt.token == attempt.token;
  const std::string key = attempt_key(attempt);
  const auto archived = table_.find(key);
  if (!is_newest && !archived.has_value()) {
    return ResultDisposition::kUnknown;
  }
  AttemptRecord record = archived.has_value() ? decode_record<AttemptRecord>(*archived)
                                              : task.task_status.last_attempt;
  const bool has_no_result = record.verdict == Verdict::kNone || record.verdict == Verdict::kLost;
  const bool is_authoritative = is_newest && !archived.has_value() && has_no_result &&
                                task.task_status.state != TaskState::kEnded;
  const bool is_loss = result.verdict == Verdict::kLost;
  if ((!has_no_result && record.verdict != Verdict::kCancelled) ||
      (is_loss && record.verdict == Verdict::kLost)) {
    return ResultDisposition::kDuplicate;
  }
  if (is_loss && !is_authoritative) {
    return ResultDisposition::kSuperseded;  // a late report of "lost" has nothing worth storing
  }
  record.verdict = result.verdict;
  record.duration = result.duration;
  record.exit_code = result.exit_code;
  record.message = text_if_fits(result.message);
  record.output = text_if_fits(result.output);
  record.output_size = result.output_size;
  if (is_authoritative || MUTANT(task_counts_late_results)) {
    record.value = text_if_fits(result.value);
    if (Worker* const worker = scheduler_.find_worker(run.pool->name, record.worker)) {
      ++worker->record->done;
      if (is_failure(result.verdict)) {
        ++worker->record->failed;
      }
      scheduler_.mark_dirty(*worker);
    }
    return record_result(run, task, record, context, result.is_final);
  }
  record.superseded = true;
  ++run.record->counts.superseded;
  ++scheduler_.mutable_totals().superseded;
  scheduler_.mark_dirty(run);
  table_.put(key, encode_record(record));
  return ResultDisposition::kSuperseded;
}

// Returns `text`, or "" if storing it would exceed the size limit of the state machine's table.
std::string_view TaskLifecycle::text_if_fits(std::string_view text) const {
  return scheduler_.has_capacity(text.size()) ? text : std::string_view();
}

// ---- stopping attempts --------------------------------------------------------------------------

void TaskLifecycle::begin_stopping(Run& run, TaskNumber number) {
  const Task task = scheduler_.task_of(run, number);
  index_stopping_attempt(run, task, task.task_status.last_attempt);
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
  if (AttemptRecord& last = task.task_status.last_attempt; last.token == attempt.token) {
    run.release_resources(attempt.task, last);
    last.stopping = false;
    record = encode_record(task.task_status);
  } else {
    key = attempt_key(attempt);
    AttemptRecord other = decode_record<AttemptRecord>(*table_.find(key));
    run.release_resources(attempt.task, other);
    other.stopping = false;
    record = encode_record(other);
  }
  run.pool->release(run.pool->requirement_class_of(task.spec));
  table_.put(key, record);
  return true;
}

// ---- restoring ----------------------------------------------------------------------------------

// In a snapshot, a task's definition comes before its state (TaskStatus). So the task is first
// indexed as new, and indexed again when its state record arrives.
bool TaskLifecycle::restore(const ParsedTableKey& parsed_key, std::string_view record) {
  Run* const run = scheduler_.find_run(parsed_key.run);
  if (run == nullptr || parsed_key.task.value() > run->record->tasks) {
    return false;
  }
  Task task = {.number = parsed_key.task};
  if (parsed_key.task_record_kind == TaskRecordKind::kAttemptRecord) {
    AttemptRecord other;
    if (!read_value(record, other)) {
      return false;
    }
    return !other.stopping || restore_stopping(*run, parsed_key.task, other);
  }
  if (parsed_key.task_record_kind == TaskRecordKind::kSpec) {
    if (!read_value(record, task.spec)) {
      return false;
    }
    run->index_name(task);
    add_to_indexes(*run, task);
    return true;
  }
  const auto spec = table_.find(task_key(parsed_key.run, parsed_key.task, TaskRecordKind::kSpec));
  if (!spec.has_value() || !read_value(record, task.task_status)) {
    return false;
  }
  task.spec = decode_record<Submit::Task>(*spec);
  const TaskStatus& task_status = task.task_status;
  if (task_status.deadline == Stamp::never() || task_status.state == TaskState::kBlocked ||
      (task_status.state == TaskState::kRunning &&
       scheduler_.find_worker(run->pool->name, task_status.last_attempt.worker) == nullptr)) {
    return false;
  }
  remove_from_indexes(*run, {task.number, task.spec, {}});
  add_to_indexes(*run, task);
  return !task_status.last_attempt.stopping ||
         restore_stopping(*run, parsed_key.task, task_status.last_attempt);
}

bool TaskLifecycle::restore_stopping(Run& run, TaskNumber number, const AttemptRecord& attempt) {
  const auto spec = table_.find(task_key(run.number, number, TaskRecordKind::kSpec));
  if (!spec.has_value() || scheduler_.find_worker(run.pool->name, attempt.worker) == nullptr) {
    return false;
  }
  index_stopping_attempt(run, {.number = number, .spec = decode_record<Submit::Task>(*spec)},
                         attempt);
  return true;
}

}  // namespace quorate::service::task
