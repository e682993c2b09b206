// SPDX-License-Identifier: Apache-2.0
#include "service/task/run_lifecycle.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "base/format.h"
#include "base/limits.h"

namespace quorate::service::task {
namespace {

template <class T>
void assign_if_set(const std::optional<T>& from, T& to) {
  to = from.value_or(to);
}

bool has_same_requirements(const Submit::Task& a, const Submit::Task& b) {
  return a.family == b.family && a.cpu == b.cpu && a.memory == b.memory && a.slots == b.slots &&
         a.locks == b.locks && a.labels == b.labels && a.is_exclusive == b.is_exclusive &&
         a.needs_custom_worker == b.needs_custom_worker;
}

// Returns the number of tasks that depend on this task, including cancelled ones.
size_t count_dependents(const Run& run, TaskNumber number) {
  const auto found = run.dependents.find(number);
  if (found == run.dependents.end()) {
    return 0;
  }
  return found->second.size();
}

size_t size_of_task(const Submit::Task& task) {
  constexpr size_t kOverheadBytes = 64;  // an estimate for the key and the short fields
  return kOverheadBytes + task.name.size() + task.payload.size() + task.arguments.size();
}

// Cancelling or erasing many tasks takes several log entries, and a timer triggers each next step.
// Returns that timer's name, which must be a table key. The key of the run's record already names
// the deadline timer, so this timer borrows the key of the run's shared data.
std::string cleanup_timer_key(RunNumber run) { return run_key(RecordKind::kSharedData, run); }

bool accepts_tasks(const RunRecord& run) {
  return run.state == RunState::kOpen && run.outcome == RunOutcome::kNone;
}

Stamp time_limit_deadline(const RunRecord& run) {
  const Duration limit = run.settings.time_limit;
  if (limit == Duration()) {
    return Stamp::never();
  }
  return run.created_at + limit;
}

Stamp idle_deadline(const RunRecord& run) {
  const Duration limit = run.settings.seal_after;
  if (limit == Duration() || run.counts.unfinished() != 0) {
    return Stamp::never();
  }
  return run.changed_at + limit;
}

Stamp deadline_of(const RunRecord& run) {
  if (run.dropped) {
    return Stamp::never();
  }
  if (run.state == RunState::kEnded) {
    return run.ended_at + run.settings.retention;
  }
  if (run.outcome != RunOutcome::kNone) {
    return Stamp::never();
  }
  return std::min(time_limit_deadline(run), idle_deadline(run));
}

RunOutcome outcome_of(const TaskCounts& counts) {
  if (counts.failed + counts.lost + counts.not_run > 0) {
    return RunOutcome::kFailed;
  }
  if (counts.cancelled > 0) {
    return RunOutcome::kCancelled;
  }
  return RunOutcome::kPassed;
}

void finish_if_done(Run& run, const ApplyContext& context) {
  RunRecord& record = *run.record;
  const bool accepts_no_more =
      record.state == RunState::kSealed ||
      (record.state == RunState::kOpen && record.outcome != RunOutcome::kNone);
  if (accepts_no_more && record.counts.unfinished() == 0) {
    record.state = RunState::kEnded;
    if (record.outcome == RunOutcome::kNone) {
      record.outcome = outcome_of(record.counts);
    }
    record.ended_at = context.at;
  }
}

}  // namespace

// ---- submitting ---------------------------------------------------------------------------------

Answer RunLifecycle::run(const Submit& command, const ApplyContext& context) {
  Run* const current = scheduler_.find_run(command.pool, command.run);
  if (!command.is_rolling || current == nullptr) {
    return add_tasks(command, context);
  }
  const Submit::Task& task = command.tasks.front();
  const auto existing = current->tasks_by_name.find(task.name);
  if (existing != current->tasks_by_name.end() && current->record->outcome == RunOutcome::kNone) {
    if (scheduler_.task_of(*current, existing->second).spec.payload != task.payload) {
      return Status(Code::kAlreadyExists, "a different task with this id was submitted before");
    }
    return SubmitResult{.first_position = existing->second.value(), .duplicates = 1};
  }
  if (!accepts_tasks(*current->record) || current->record->tasks == limits::kTasksPerRunMax) {
    // A rejected command must change nothing, so check first that the new run will accept the task.
    RETURN_IF_ERROR(check_tasks(nullptr, command, 1, 0));
    RETURN_IF_ERROR(check_shared_data_fits(nullptr, command.settings));
    RETURN_IF_ERROR(scheduler_.check_run_capacity(context));
    rotate_rolling_run(*current, context);
  }
  return add_tasks(command, context);
}

// A large run takes several commands to erase, so the group may exceed its limit by dropped runs.
Result<Run*> RunLifecycle::find_or_create_run(std::string_view pool, std::string_view name,
                                              const ApplyContext& context) {
  const size_t count = scheduler_.runs().size();
  Result<Run*> run = scheduler_.find_or_create_run(pool, name, context);
  if (count >= limits::kTaskRunsMax && scheduler_.runs().size() > count) {
    drop(scheduler_.oldest_ended_run(), context);
  }
  return run;
}

void RunLifecycle::rotate_rolling_run(Run& run, const ApplyContext& context) {
  const std::string name = std::string(kClosedRunPrefix) + std::to_string(run.number.value());
  run.pool->runs_by_name.emplace(name, run.number);
  run.pool->runs_by_name.erase(run.pool->runs_by_name.find(kRollingRun));
  RunRecord record = *run.record;
  record.name = name;
  record.state = std::max(record.state, RunState::kSealed);
  run.record = OwnedVerb<RunRecord>(record);
  finish_if_done(run, context);
  scheduler_.mark_dirty(run);
  update_timers(run);
}

// Adds tasks to a run, and creates the run if necessary. A client may safely repeat a submission:
// if the run already has a task at a position, the submitted task is skipped and counted as
// `duplicate_count`.
Answer RunLifecycle::add_tasks(const Submit& command, const ApplyContext& context) {
  const Run* const existing = scheduler_.find_run(command.pool, command.run);
  const uint64_t existing_count = existing == nullptr ? 0 : existing->record->tasks;
  const uint64_t first_position =
      command.first_position == 0 ? existing_count + 1 : command.first_position;
  if (first_position > existing_count + 1) {
    return Status(Code::kPreconditionFailed,
                  str_format("tasks are missing before position {}: the run has {}", first_position,
                             existing_count));
  }
  const size_t duplicate_count =
      std::min<uint64_t>(command.tasks.size(), existing_count + 1 - first_position);
  RETURN_IF_ERROR(check_tasks(existing, command, first_position, duplicate_count));
  RETURN_IF_ERROR(check_shared_data_fits(existing, command.settings));
  const Result<Run*> created = find_or_create_run(command.pool, command.run, context);
  RETURN_IF_ERROR(created);
  Run& run = **created;
  configure(run, command.settings);
  if (!run.is_queued) {
    // Fair scheduling prefers the run that has used the least worker time. A run that had no
    // waiting tasks may have used far less than the others, and would now starve them. So raise its
    // usage to the lowest usage among the competing runs of the same priority.
    const uint64_t rank = run.priority_rank();
    const auto first_of_rank = run.pool->run_queue.lower_bound({.priority_rank = rank});
    if (first_of_rank != run.pool->run_queue.end() && first_of_rank->priority_rank == rank) {
      run.record->weighted_usage =
          std::max(run.record->weighted_usage, first_of_rank->weighted_usage);
    }
  }
  for (size_t at = duplicate_count; at < command.tasks.size(); ++at) {
    tasks_.add(run, TaskNumber(static_cast<uint32_t>(first_position + at)), command.tasks[at],
               context);
  }
  if (command.seals_run && run.record->state == RunState::kOpen) {
    run.record->state = RunState::kSealed;
  }
  advance_run(run, context);
  return SubmitResult{first_position, command.tasks.size() - duplicate_count, duplicate_count};
}

// Checks that the command's tasks can be added to the run. `duplicate_count` is the number of
// leading tasks that the run already has; they are skipped.
Status RunLifecycle::check_tasks(const Run* run, const Submit& command, uint64_t first_position,
                                 size_t duplicate_count) const {
  const uint64_t added = command.tasks.size() - duplicate_count;
  if (added == 0) {
    return Status::success();
  }
  if (run != nullptr && !accepts_tasks(*run->record)) {
    return Status(Code::kPreconditionFailed,
                  "the run accepts no more tasks: it was sealed, or has ended. Choose another "
                  "name, or drop the old run first");
  }
  if (first_position + command.tasks.size() - 1 > limits::kTasksPerRunMax) {
    return Status(Code::kQuotaExceeded, "the run has reached its limit of tasks");
  }
  size_t bytes = 0;
  std::set<std::string> requirement_keys;
  std::map<TaskNumber, size_t> dependent_counts;
  for (size_t at = duplicate_count; at < command.tasks.size(); ++at) {
    const Submit::Task& task = command.tasks[at];
    bytes += size_of_task(task);
    if (at == duplicate_count || !has_same_requirements(task, command.tasks[at - 1])) {
      requirement_keys.insert(requirements_key(task));
    }
    for (const auto* const dependencies : {&task.after, &task.after_success}) {
      for (const TaskNumber dependency : *dependencies) {
        if (dependency.value() >= first_position + at) {
          return Status(Code::kInvalidArgument,
                        str_format("task {} waits for task {}, which must come before it",
                                   first_position + at, dependency));
        }
        ++dependent_counts[dependency];
      }
    }
  }
  for (const auto& [number, count] : dependent_counts) {
    if (count + (run == nullptr ? 0 : count_dependents(*run, number)) >
        limits::kTaskDependentsMax) {
      return Status(
          Code::kQuotaExceeded,
          str_format("too many tasks wait for task {}: let them wait for an intermediate task",
                     number));
    }
  }
  const Pool* const pool = scheduler_.find_pool(command.pool);
  if (pool != nullptr) {
    std::erase_if(requirement_keys, [pool](const std::string& key) {
      return pool->requirement_classes.contains(key);
    });
  }
  const size_t class_count = pool == nullptr ? 0 : pool->requirement_classes.size();
  if (class_count + requirement_keys.size() > limits::kTaskRequirementClassesMax) {
    return Status(Code::kQuotaExceeded,
                  "the tasks of the pool have too many different requirements");
  }
  if (!scheduler_.has_capacity(bytes)) {
    return quota_error("bytes of tasks");
  }
  return Status::success();
}

// Checks that the table has room for `update.shared_data`, the data that workers receive with each
// task of the run. The check always passes if the data does not grow.
Status RunLifecycle::check_shared_data_fits(const Run* run, const SettingsUpdate& update) const {
  const size_t size = update.shared_data.value_or("").size();
  const auto old_data =
      run == nullptr ? std::nullopt : table_.find(run_key(RecordKind::kSharedData, run->number));
  const size_t old_size = old_data.value_or("").size();
  if (size > old_size && !scheduler_.has_capacity(size - old_size)) {
    return Status(Code::kQuotaExceeded,
                  "the group has no room for 'shared': drop runs that have ended");
  }
  return Status::success();
}

void RunLifecycle::configure(Run& run, const SettingsUpdate& update) {
  scheduler_.mark_dirty(run);
  if (update == SettingsUpdate()) {
    update_timers(run);
    return;
  }
  run.leave_run_queue();
  RunRecord record = *run.record;
  RunSettings& settings = record.settings;
  assign_if_set(update.priority, settings.priority);
  assign_if_set(update.weight, settings.weight);
  assign_if_set(update.failures_max, settings.failures_max);
  assign_if_set(update.time_limit, settings.time_limit);
  assign_if_set(update.retries, settings.retries);
  assign_if_set(update.backoff, settings.backoff);
  assign_if_set(update.retention, settings.retention);
  assign_if_set(update.suite, settings.suite);
  assign_if_set(update.seal_after, settings.seal_after);
  run.record = OwnedVerb<RunRecord>(record);
  run.join_run_queue();
  update_timers(run);
  if (update.shared_data.has_value()) {
    table_.put(run_key(RecordKind::kSharedData, run.number), *update.shared_data);
  }
}

Answer RunLifecycle::run(const Configure& command, const ApplyContext& context) {
  const Run* const existing = scheduler_.find_run(command.pool, command.run);
  const bool is_new = existing == nullptr;
  RETURN_IF_ERROR(check_shared_data_fits(existing, command.settings));
  const Result<Run*> created = find_or_create_run(command.pool, command.run, context);
  RETURN_IF_ERROR(created);
  configure(**created, command.settings);
  scheduler_.bump_wake_count();
  return ConfigureResult{is_new};
}

// ---- retrying -----------------------------------------------------------------------------------

// Copies the tasks into a new run with the same settings. The old run keeps its results.
Answer RunLifecycle::run(const Rerun& command, const ApplyContext& context) {
  const Run* const old = scheduler_.find_run(command.pool, command.run);
  if (old == nullptr) {
    return no_such_run();
  }
  const bool is_reserved = command.run.starts_with(kClosedRunPrefix);
  const std::string name =
      std::string(is_reserved ? kRollingRun : command.run).append(kRetryInfix) +
      std::to_string(scheduler_.totals().last_run.next().value());
  if (name.size() > limits::kNameBytesMax) {
    return Status(Code::kTooLarge,
                  "the name of the run is too long to derive the name of a retry from it");
  }
  if (scheduler_.find_run(command.pool, name) != nullptr) {
    return Status(Code::kAlreadyExists, "the name for the retry is taken: drop the run " + name);
  }
  const RunSettings& settings = old->record->settings;
  Submit submit = {
      .run = name,
      .pool = command.pool,
      .seals_run = true,
      .settings = {.priority = settings.priority,
                   .weight = settings.weight,
                   .failures_max = settings.failures_max,
                   .time_limit = settings.time_limit,
                   .retries = settings.retries,
                   .backoff = settings.backoff,
                   .retention = settings.retention,
                   .suite = settings.suite,
                   .shared_data = table_.find(run_key(RecordKind::kSharedData, old->number))}};
  size_t dependency_count = 0;
  for (const TaskNumber number : std::set(command.tasks.begin(), command.tasks.end())) {
    Result<Submit::Task> task = task_to_retry(*old, number);
    RETURN_IF_ERROR(task);
    dependency_count += task->after.size() + task->after_success.size();
    if (dependency_count > limits::kTaskBatchDependenciesMax) {
      return Status(Code::kTooLarge, "these tasks wait for too many others: retry fewer at a time");
    }
    // The copy in the new run gets no dependencies. They have all ended, and their task numbers are
    // only valid in the original run.
    task->after = task->after_success = {};
    submit.tasks.push_back(std::move(*task));
  }
  if (const FieldError error = submit.error(); error.code != Code::kOk) {
    return Status(error.code, std::string(error.text));
  }
  // Copy `submit`, because its tasks point into the table, which run() is about to change.
  const Answer answer = run(*OwnedVerb<Submit>(submit), context);
  if (std::holds_alternative<Status>(answer)) {
    return answer;
  }
  return RerunResult{scheduler_.find_run(command.pool, name)->record->name};
}

Result<Submit::Task> RunLifecycle::task_to_retry(const Run& run, TaskNumber number) const {
  if (!has_task(run, number)) {
    return Status(Code::kNotFound, "the run has no such task");
  }
  Task task = scheduler_.task_of(run, number);
  const std::string task_label = str_format("task {}", number);
  if (task.task_status.state != TaskState::kEnded) {
    return Status(Code::kPreconditionFailed, task_label + " has not ended");
  }
  for (const auto* const dependencies : {&task.spec.after_success, &task.spec.after}) {
    for (const TaskNumber dependency : *dependencies) {
      const TaskStatus task_status = scheduler_.task_status_of(run.number, dependency);
      const bool has_ended = task_status.state == TaskState::kEnded;
      if (!has_ended || (dependencies == &task.spec.after_success &&
                         !is_success(task_status.last_attempt.verdict))) {
        return Status(Code::kPreconditionFailed,
                      str_format("{} needs task {}, which has not {}", task_label, dependency,
                                 has_ended ? "succeeded" : "ended"));
      }
    }
  }
  return std::move(task.spec);
}

// ---- cancelling ---------------------------------------------------------------------------------

Answer RunLifecycle::run(const Cancel& command, const ApplyContext& context) {
  if (!command.name.empty()) {
    const Result<const Run*> found = scheduler_.find_run_with_task(command.pool, command.name);
    RETURN_IF_ERROR(found);
    const std::string run_name((*found)->record->name);
    return run(Cancel{run_name, command.pool, {(*found)->tasks_by_name.find(command.name)->second}},
               context);
  }
  Run* const run = scheduler_.find_run(command.pool, command.run);
  if (run == nullptr) {
    return no_such_run();
  }
  const uint64_t unfinished = run->record->counts.unfinished();
  if (command.tasks.empty()) {
    if (run->record->state != RunState::kEnded) {
      run->stop(RunOutcome::kCancelled, command.reason);
    }
    advance_run(*run, context);
    return CancelResult{unfinished};
  }
  if (!std::ranges::all_of(command.tasks,
                           [run](TaskNumber task) { return has_task(*run, task); })) {
    return Status(Code::kNotFound, "the run has no such task");
  }
  uint64_t count = 0;
  for (const TaskNumber task : command.tasks) {
    const TaskStatus task_status = scheduler_.task_status_of(run->number, task);
    if (task_status.state != TaskState::kEnded) {
      charge_steps(tasks_.abort_task(*run, task, Verdict::kCancelled, context));
      ++count;
    }
  }
  advance_run(*run, context);
  return CancelResult{count};
}

Answer RunLifecycle::run(const Drop& command, const ApplyContext& context) {
  Run* const run = scheduler_.find_run(command.pool, command.run);
  if (run == nullptr) {
    return no_such_run();
  }
  if (run->record->state != RunState::kEnded) {
    return Status(Code::kPreconditionFailed, "the run has not ended; cancel it first");
  }
  drop(*run, context);
  return DropResult{};
}

void RunLifecycle::drop(Run& run, const ApplyContext& context) {
  run.record->dropped = true;
  run.pool->runs_by_name.erase(run.pool->runs_by_name.find(run.record->name));
  scheduler_.mark_dirty(run);
  advance_run(run, context);
}

// ---- incremental work ---------------------------------------------------------------------------

// Advances a run after a change: ends the tasks that can no longer run, and finishes the run if it
// is done. A dropped run is deleted, but only when no worker can still be running one of its tasks,
// because such a task holds resources and locks.
void RunLifecycle::advance_run(Run& run, const ApplyContext& context) {
  scheduler_.bump_wake_count();
  ++run.pool->change_count;
  scheduler_.mark_dirty(run);
  run.record->changed_at = context.at;
  if (run.record->dropped) {
    if (!run.stopping.empty() || !purge(run)) {
      update_timers(run);
    }
    return;
  }
  const bool is_stopped = run.record->outcome != RunOutcome::kNone;
  while (steps_left_ > 0) {
    const std::optional<TaskNumber> next = run.next_task_to_abort();
    if (!next.has_value()) {
      break;
    }
    --steps_left_;
    charge_steps(tasks_.abort_task(run, *next, is_stopped ? Verdict::kCancelled : Verdict::kNotRun,
                                   context));
  }
  finish_if_done(run, context);
  update_timers(run);
}

bool RunLifecycle::purge(Run& run) {
  const std::string prefix = run_key(RecordKind::kTask, run.number);
  for (;; --steps_left_) {
    ParsedTableKey parsed_key;
    const Table::Cursor first = table_.at_or_after(prefix);
    if (!first.valid() || !first.key().starts_with(prefix)) {
      break;
    }
    if (steps_left_ == 0) {
      return false;
    }
    (void)parse_key(first.key(), parsed_key);
    tasks_.erase(run, parsed_key.task);
  }
  erase_prefix(table_, run_key(RecordKind::kUnfitWorker, run.number));
  if (run.has_cleanup_timer) {
    timers_.remove(Stamp(), cleanup_timer_key(run.number));
  }
  if (run.deadline != Stamp::never()) {
    timers_.remove(run.deadline, run_key(RecordKind::kRun, run.number));
  }
  table_.erase(run_key(RecordKind::kSharedData, run.number));
  scheduler_.remove(run);
  return true;
}

// Updates the run's two timers: its deadline, and the timer that continues cancelling or erasing
// its tasks if one log entry was not enough.
void RunLifecycle::update_timers(Run& run) {
  const std::string key = run_key(RecordKind::kRun, run.number);
  const Stamp deadline = deadline_of(*run.record);
  if (deadline != run.deadline) {
    if (run.deadline != Stamp::never()) {
      timers_.remove(run.deadline, key);
    }
    if (deadline != Stamp::never()) {
      timers_.add(deadline, key);
    }
    run.deadline = deadline;
  }
  const bool has_work =
      run.record->dropped ? run.stopping.empty() : run.next_task_to_abort().has_value();
  if (has_work != run.has_cleanup_timer) {
    if (has_work) {
      timers_.add(Stamp(), cleanup_timer_key(run.number));
    } else {
      timers_.remove(Stamp(), cleanup_timer_key(run.number));
    }
    run.has_cleanup_timer = has_work;
  }
}

void RunLifecycle::end_restore() {
  for (const auto& [number, run] : scheduler_.runs()) {
    Run& restored = *scheduler_.find_run(number);
    update_timers(restored);
    scheduler_.update_summary(restored);
  }
}

void RunLifecycle::on_deadline(Run& run, const ApplyContext& context) {
  if (run.record->state == RunState::kEnded) {
    drop(run, context);
    return;
  }
  if (run.deadline < time_limit_deadline(*run.record)) {
    run.record->state = RunState::kSealed;  // the run was idle for RunSettings::seal_after
  } else {
    run.stop(RunOutcome::kTimedOut);
  }
  advance_run(run, context);
}

}  // namespace quorate::service::task
