// SPDX-License-Identifier: Apache-2.0
#include "service/task/state.h"

#include <algorithm>
#include <set>
#include <type_traits>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/limits.h"
#include "service/task/scheduling_policy.h"
#include "service/task/worker_matching.h"

namespace quorate::service::task {

Answer State::apply(const Command& command, const ApplyContext& context) {
  named_task_explainer_ = {};
  runs_.reset_step_budget();
  worker_commands_.reset_search_budget();
  scheduler_.yields().reset(context.yielder);
  Answer answer = std::visit([&](const auto& verb) { return run(verb, context); }, command);
  scheduler_.yields().reset(nullptr);
  scheduler_.save_dirty(suites_.eviction_cursor());
  return answer;
}

// Any command may add a task or free resources, so every successful command ends by assigning tasks
// to the workers in push mode, which receive tasks without polling.
template <class V>
Answer State::run(const V& command, const ApplyContext& context) {
  Answer answer;
  if constexpr (requires { runs_.run(command, context); }) {
    answer = runs_.run(command, context);
  } else {
    answer = worker_commands_.run(command, context);
  }
  if (!std::holds_alternative<Status>(answer)) {
    worker_commands_.push_tasks(command.pool, context);
  }
  scheduler_.tag_waiting_tasks(command.pool);
  return answer;
}

Answer State::run(const LeaseTasks& command, const ApplyContext& context) {
  const Result<NewLeases> leases = worker_commands_.lease_tasks(command, context);
  scheduler_.tag_waiting_tasks(command.pool);
  RETURN_IF_ERROR(leases);
  scheduler_.save_dirty(
      suites_.eviction_cursor());  // write first: a later write would invalidate the result's views
  return make_lease_result(scheduler_, *leases);
}

// ---- timers -------------------------------------------------------------------------------------

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const RenewedLeases renewed(command.live_workers);
  RunDueResult result;
  for (; result.count < command.limit && runs_.has_steps_left() && worker_commands_.may_search() &&
         timers_.next() <= through;
       ++result.count) {
    const std::string pool = fire_earliest_timer(renewed, context);
    worker_commands_.push_tasks(pool, context);
    scheduler_.tag_waiting_tasks(pool);
  }
  return result;
}

std::string State::fire_earliest_timer(const RenewedLeases& renewed, const ApplyContext& context) {
  const std::string key(timers_.first_item());
  ParsedTableKey parsed_key;
  const bool is_valid_key = parse_key(key, parsed_key);
  ASSERT(is_valid_key);
  if (parsed_key.kind == RecordKind::kWorker) {
    worker_commands_.on_lease_timer(*scheduler_.find_worker(parsed_key.pool, parsed_key.name),
                                    renewed, context);
    return std::string(parsed_key.pool);
  }
  if (parsed_key.kind == RecordKind::kRetainedLock) {
    worker_commands_.on_retained_lock_timer(parsed_key, context);
    return std::string(parsed_key.pool);
  }
  Run& run = *scheduler_.find_run(parsed_key.run);
  std::string pool(run.pool->name);  // the pool may be deleted with its last run
  if (parsed_key.kind == RecordKind::kRun) {
    runs_.on_deadline(run, context);
    return pool;
  }
  if (parsed_key.kind == RecordKind::kTask) {
    tasks_.on_timer(run, parsed_key.task, context);
  }
  runs_.advance_run(run, context);
  return pool;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now, .limit = limits::kExpireItemsMax}, command);
  return command;
}

ExpiryDecision State::expiry_decision(Stamp now, const HeartbeatView& heartbeats) const {
  const auto lease_of = [this](std::string_view item) {
    ParsedTableKey parsed_key;
    (void)parse_key(item, parsed_key);
    return parsed_key.kind == RecordKind::kWorker
               ? std::optional(
                     scheduler_.find_worker(parsed_key.pool, parsed_key.name)->record->lease)
               : std::nullopt;
  };
  return decide_expiry<Command>(timers_, RunDue{.through = now, .limit = limits::kExpireItemsMax},
                                kService, heartbeats, lease_of);
}

void State::append_renewed_leases(const Query& query, std::vector<std::string>& out) const {
  if (const Heartbeat* const heartbeat = std::get_if<Heartbeat>(&query)) {
    const Worker* const worker = scheduler_.find_worker(heartbeat->pool, heartbeat->worker);
    if (worker != nullptr &&
        (heartbeat->instance.none() || heartbeat->instance == worker->record->instance)) {
      out.push_back(worker_key(heartbeat->pool, heartbeat->worker));
    }
  }
}

bool State::has_lease(std::string_view subject) const { return table_.find(subject).has_value(); }

// ---- snapshots and invariants -------------------------------------------------------------------

void State::restore_begin() {
  named_task_explainer_ = {};
  table_.restore_begin();
  timers_.clear();
  scheduler_.clear();
  suites_.clear();
}

Status State::restore_end() {
  RETURN_IF_ERROR(table_.restore_end());
  runs_.end_restore();
  return Status::success();
}

// Records arrive in key order: workers before runs, runs before tasks, and the definition of a task
// before its state.
bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parsed_key;
  if (!parse_key(key, parsed_key)) {
    return false;
  }
  switch (parsed_key.kind) {
    case RecordKind::kTotals: {
      GroupCounters totals;
      const bool is_valid = read_value(record, totals);
      scheduler_.restore(totals);
      suites_.restore_eviction_cursor(totals.eviction_cursor);
      return is_valid;
    }
    case RecordKind::kWorker: return worker_commands_.restore(parsed_key, record);
    case RecordKind::kRun:
    case RecordKind::kSharedData:
    case RecordKind::kUnfitWorker: return scheduler_.restore(parsed_key, record);
    case RecordKind::kTask: return tasks_.restore(parsed_key, record);
    case RecordKind::kTestHistory: return suites_.restore(record);
    case RecordKind::kRetainedLock:
      return worker_commands_.restore_retained_lock(parsed_key, record);
  }
  return false;
}

// Rebuilds the derived state from the table and compares it with the current one. They must be
// equal, or a replica that starts from a snapshot would make different decisions.
void State::check_invariants() const {
  table_.check_invariants();
  timers_.check_invariants();
  scheduler_.check_invariants();
  State rebuilt;
  for (Table::Cursor cursor = table_.first(); cursor.valid(); cursor.next()) {
    rebuilt.table_.put(cursor.key(), cursor.record());
    const bool is_valid = rebuilt.on_restored(cursor.key(), cursor.record());
    ASSERT(is_valid);
  }
  rebuilt.runs_.end_restore();
  ASSERT(rebuilt.scheduler_.debug_string() == scheduler_.debug_string(),
         "the in-memory task state differs from the state rebuilt from the table");
  ASSERT(rebuilt.timers_.size() == timers_.size() && rebuilt.timers_.next() == timers_.next());
  ASSERT(rebuilt.suites_.size() == suites_.size() &&
         rebuilt.suites_.eviction_cursor() == suites_.eviction_cursor());
}

size_t State::memory_bytes() const {
  return table_.memory_bytes() + timers_.memory_bytes() + scheduler_.memory_bytes();
}

// ---- queries ------------------------------------------------------------------------------------
namespace {

// Returns why a run was stopped. If the cluster itself stopped the run, the text is generated here
// instead of being stored, so that its wording can change without affecting the replicated state.
std::string_view stop_reason_of(const RunRecord& run) {
  if (run.outcome == RunOutcome::kTimedOut) {
    return "its time limit was exceeded";
  }
  const uint64_t max = run.settings.failures_max;
  const bool failed_too_often =
      run.outcome == RunOutcome::kFailed && max != 0 && run.counts.failed + run.counts.lost >= max;
  return failed_too_often ? "too many failures" : run.reason;
}

// Returns the failure message of an attempt. A worker that stops a task for a timeout always
// reports a message. A timeout without a message therefore came from the cluster's own deadline
// (result_deadline() in task_lifecycle.cc).
std::string_view message_of(const AttemptRecord& attempt_record) {
  if (attempt_record.verdict == Verdict::kTimedOut && attempt_record.message.empty()) {
    return "its worker did not stop it in time";
  }
  return attempt_record.message;
}

TaskResult result_of(const AttemptId& attempt, const AttemptRecord& attempt_record,
                     bool with_details) {
  return {.attempt = attempt_record.token.none() ? AttemptId() : attempt,
          .verdict = attempt_record.verdict,
          .duration = attempt_record.duration,
          .exit_code = attempt_record.exit_code,
          .message = message_of(attempt_record),
          .output = with_details ? attempt_record.output : std::string_view(),
          .output_size = attempt_record.output_size};
}

bool matches_filter(const TaskView& task, ListResults::StateFilter filter) {
  const Verdict verdict = task.result.verdict;
  switch (filter) {
    case ListResults::StateFilter::kAll: return true;
    case ListResults::StateFilter::kFailed:
      return task.state == TaskState::kEnded && !is_success(verdict) &&
             verdict != Verdict::kCancelled;
    case ListResults::StateFilter::kFlaky: return task.flaky;
    case ListResults::StateFilter::kRunning: return task.state == TaskState::kRunning;
    case ListResults::StateFilter::kEnded: return task.state == TaskState::kEnded;
    case ListResults::StateFilter::kWaiting: return task.state < TaskState::kRunning;
  }
  return false;
}

bool matches_filter(const RunRecord& run, List::StateFilter filter) {
  switch (filter) {
    case List::StateFilter::kAll: return true;
    case List::StateFilter::kRunning: return run.state != RunState::kEnded;
    case List::StateFilter::kFailed:
      if (run.outcome == RunOutcome::kNone) {
        return run.counts.failed + run.counts.lost > 0;
      }
      return run.outcome == RunOutcome::kFailed || run.outcome == RunOutcome::kTimedOut;
    case List::StateFilter::kPassed: return run.outcome == RunOutcome::kPassed;
    case List::StateFilter::kCancelled: return run.outcome == RunOutcome::kCancelled;
  }
  return false;
}

// ---- runs ---------------------------------------------------------------------------------------

RunView view_of(const SchedulerIndex& scheduler, const Run& run, WaitExplainer& explainer) {
  const RunRecord& record = *run.record;
  RunView view = {.name = record.name,
                  .pool = record.pool,
                  .number = run.number,
                  .state = record.state,
                  .outcome = record.outcome,
                  .reason = stop_reason_of(record),
                  .priority = record.settings.priority,
                  .weight = record.settings.weight,
                  .tasks = record.tasks,
                  .counts = record.counts,
                  .expected_remaining = record.expected_remaining,
                  .created_at = record.created_at,
                  .ended_at = record.ended_at,
                  .wait_reasons = explainer.explain(run)};
  for (const auto& [worker, instance] : run.refusing_workers) {
    view.worker_refusals.push_back(
        decode_record<UnfitWorkerRecord>(
            *scheduler.table().find(unfit_worker_key(run.number, worker)))
            .reason);
  }
  return view;
}

Answer answer_query(const SchedulerIndex& scheduler, const Info& query) {
  const Run* const run = scheduler.find_run(query.pool, query.run);
  WaitExplainer explainer;
  if (run == nullptr) {
    return no_such_run();
  }
  return view_of(scheduler, *run, explainer);
}

Answer answer_query(const SchedulerIndex& scheduler, const Wait& query) {
  const Run* const run = scheduler.find_run(query.pool, query.run);
  if (run == nullptr) {
    return no_such_run();
  }
  const RunRecord& record = *run->record;
  if (record.state != RunState::kEnded) {
    return WaitResult();
  }
  return WaitResult{true, record.outcome, record.counts};
}

// Runs are listed newest first, and the cursor for the next page is a creation time in
// milliseconds. So a page includes all runs that were created in the same millisecond as its last
// run, even beyond the limit. Otherwise the next page would skip them.
Answer answer_query(const SchedulerIndex& scheduler, const List& query) {
  RunPage page;
  WaitExplainer explainer;
  for (auto at = scheduler.runs().rbegin(); at != scheduler.runs().rend(); ++at) {
    const RunRecord& record = *at->second.record;
    const auto created = static_cast<uint64_t>(record.created_at.millis());
    if (record.dropped || !record.name.starts_with(query.prefix) ||
        (!query.pool.empty() && record.pool != query.pool) ||
        (query.created_before != 0 && created >= query.created_before) ||
        !matches_filter(record, query.state_filter)) {
      continue;
    }
    if (page.runs.size() >= page_size_for(query.limit) &&
        page.runs.back().created_at.millis() != record.created_at.millis()) {
      page.more = true;
      break;
    }
    page.runs.push_back(view_of(scheduler, at->second, explainer));
  }
  return page;
}

// ---- tasks --------------------------------------------------------------------------------------

TaskView view_of(const SchedulerIndex& scheduler, const Run& run, const Task& task,
                 bool with_details) {
  const TaskStatus& task_status = task.task_status;
  const AttemptRecord& last = task_status.last_attempt;
  const bool is_blocked = run.blocked.contains(task.number) || run.unrunnable.contains(task.number);
  TaskView view = {
      .task = task.number,
      .name = task.spec.name,
      .state = is_blocked ? TaskState::kBlocked : task_status.state,
      .flaky = task_status.flaky,
      .tries = task_status.tries,
      .sequence = task_status.change_sequence,
      .worker = last.worker,
      .started_at = last.started_at,
      .result = result_of({run.number, task.number, last.token}, last, with_details),
      .arguments = task.spec.arguments,
      .retry_at = task_status.state == TaskState::kDelayed ? task_status.deadline : Stamp(),
      .created_at = task.spec.created_at,
      .ended_at = task_status.ended_at};
  if (const auto worker = run.pool->workers.find(last.worker); worker != run.pool->workers.end()) {
    view.address = worker->second.record->address;
  }
  if (!with_details) {
    return view;
  }
  view.result.value = last.value;
  const std::string attempt_prefix =
      task_key(run.number, task.number, TaskRecordKind::kAttemptRecord);
  for (Table::Cursor cursor = scheduler.table().at_or_after(attempt_prefix);
       cursor.valid() && cursor.key().starts_with(attempt_prefix); cursor.next()) {
    const AttemptRecord other = decode_record<AttemptRecord>(cursor.record());
    view.other_attempts.push_back({result_of({run.number, task.number, other.token}, other, true),
                                   other.superseded, other.worker, other.started_at});
  }
  return view;
}

// Explains why a task has not started. The text is empty if the task is not waiting.
OwnedText explain_wait(const SchedulerIndex& scheduler, const Run& run, const Task& task,
                       WaitExplainer& explainer) {
  // Dependencies listed by number; each costs a lookup.
  constexpr size_t kListedDependenciesMax = 8;
  if (task.task_status.state == TaskState::kDelayed) {
    return {std::string(kBackoffWaitReason)};
  }
  if (task.task_status.state != TaskState::kWaiting || run.unrunnable.contains(task.number)) {
    return {};
  }
  const auto blocked = run.blocked.find(task.number);
  if (blocked == run.blocked.end()) {
    return explainer
        .explain(run, run.pool->requirement_classes.find(requirements_key(task.spec))->second)
        .reason;
  }
  const bool is_singular = blocked->second == 1;
  if (task.spec.after.size() + task.spec.after_success.size() > kListedDependenciesMax) {
    return {str_format("{} earlier {} must end first", blocked->second,
                       is_singular ? "task" : "tasks")};
  }
  std::set<TaskNumber> dependencies(task.spec.after.begin(), task.spec.after.end());
  dependencies.insert(task.spec.after_success.begin(), task.spec.after_success.end());
  std::string numbers;
  for (const TaskNumber other : dependencies) {
    if (scheduler.task_status_of(run.number, other).state != TaskState::kEnded) {
      if (!numbers.empty()) {
        numbers += ", ";
      }
      numbers += std::to_string(other.value());
    }
  }
  return {str_format("{}{} must end first", is_singular ? "task " : "tasks ", numbers)};
}

// The total size of the variable-length fields of a task.
size_t size_of(const TaskView& task) {
  size_t bytes = task.name.size() + task.arguments.size() + task.payload.size() +
                 task.wait_reason.text.size() + task.result.message.size() +
                 task.result.output.size() + task.result.value.size();
  for (const AttemptView& other : task.other_attempts) {
    bytes += other.result.message.size() + other.result.output.size();
  }
  return bytes;
}

Answer find_named_task(const SchedulerIndex& scheduler, const ListResults& query,
                       WaitExplainer& explainer) {
  const Result<const Run*> found = scheduler.find_run_with_task(query.pool, query.name);
  RETURN_IF_ERROR(found);
  const Run* const run = *found;
  const Task task = scheduler.task_of(*run, run->tasks_by_name.find(query.name)->second);
  explainer.reset_work_limit();
  TaskView view = view_of(scheduler, *run, task, query.details);
  view.wait_reason = explain_wait(scheduler, *run, task, explainer);
  view.payload = query.payloads ? task.spec.payload : std::string_view();
  return TaskPage{.tasks = {std::move(view)}};
}

// Reads the task whose first record is at the cursor, and moves the cursor past its last record.
// That costs much less than two lookups for each task of a list.
Task read_task(Table::Cursor& cursor, TaskNumber number) {
  ASSERT(cursor.valid(), "the tasks of a run must be numbered consecutively");
  const std::string_view spec_key = cursor.key();
  const std::string_view prefix = spec_key.substr(0, spec_key.size() - sizeof(TaskRecordKind));
  Task task{number, decode_record<Submit::Task>(cursor.record())};
  for (cursor.next(); cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    if (static_cast<TaskRecordKind>(cursor.key()[prefix.size()]) == TaskRecordKind::kStatus) {
      task.task_status = decode_record<TaskStatus>(cursor.record());
    }
  }
  return task;
}

Answer answer_query(const SchedulerIndex& scheduler, const ListResults& query) {
  const Run* const run = scheduler.find_run(query.pool, query.run);
  if (run == nullptr) {
    return no_such_run();
  }
  TaskPage page;
  WaitExplainer explainer;
  size_t bytes = 0;
  uint64_t scanned = 0;
  if (query.state_filter == ListResults::StateFilter::kAll) {
    page.tasks.reserve(std::min<uint64_t>(page_size_for(query.limit), run->record->tasks));
  }
  Table::Cursor cursor = scheduler.table().at_or_after(task_key(
      run->number, TaskNumber(static_cast<uint32_t>(query.after + 1)), TaskRecordKind::kSpec));
  // `query.after` comes from the client, so adding 1 may overflow. `at > query.after` detects that.
  for (uint64_t at = query.after + 1; at > query.after && at <= run->record->tasks; ++at) {
    if (page.tasks.size() == page_size_for(query.limit) || bytes > limits::kScanBytesMax ||
        scanned++ == limits::kTaskScannedMax) {
      page.more = true;
      page.next = at - 1;
      break;
    }
    const Task task = read_task(cursor, TaskNumber(static_cast<uint32_t>(at)));
    TaskView view = view_of(scheduler, *run, task, query.details);
    if (matches_filter(view, query.state_filter)) {
      view.wait_reason = explain_wait(scheduler, *run, task, explainer);
      view.payload = query.payloads ? task.spec.payload : std::string_view();
      bytes += size_of(view);
      page.tasks.push_back(std::move(view));
    }
  }
  return page;
}

Answer answer_query(const SchedulerIndex& scheduler, const ListEvents& query) {
  const Run* const run = scheduler.find_run(query.pool, query.run);
  if (run == nullptr) {
    return no_such_run();
  }
  EventPage page;
  size_t bytes = 0;
  // Ended and unfinished tasks are indexed separately. Merge both indexes by sequence number.
  auto ended = run->ended_by_sequence.upper_bound(query.after);
  auto unfinished = query.only_ended ? run->unfinished_by_sequence.end()
                                     : run->unfinished_by_sequence.upper_bound(query.after);
  while (
      page.tasks.size() < page_size_for(query.limit) && bytes <= limits::kScanBytesMax &&
      (ended != run->ended_by_sequence.end() || unfinished != run->unfinished_by_sequence.end())) {
    const bool is_from_ended =
        unfinished == run->unfinished_by_sequence.end() ||
        (ended != run->ended_by_sequence.end() && ended->first < unfinished->first);
    const TaskNumber number = is_from_ended ? (ended++)->second : (unfinished++)->second;
    const Task task = scheduler.task_of(*run, number);
    TaskView& view = page.tasks.emplace_back(view_of(scheduler, *run, task, false));
    view.result.value = query.values ? task.task_status.last_attempt.value : std::string_view();
    bytes += size_of(view);
  }
  page.ended = run->record->state == RunState::kEnded && ended == run->ended_by_sequence.end();
  return page;
}

// Lists the tasks of a run with their verdicts, for an audit. The list is built from the task
// records and not from the run's counters, so that clients can use it to verify those counters.
Answer answer_query(const SchedulerIndex& scheduler, const Audit& query) {
  const Run* const run = scheduler.find_run(query.pool, query.run);
  if (run == nullptr) {
    return no_such_run();
  }
  AuditPage page = {.state = run->record->state,
                    .submitted = run->record->tasks,
                    .ended = run->record->counts.ended()};
  for (uint64_t at = query.after + 1; at > query.after && at <= run->record->tasks; ++at) {
    if (page.tasks.size() == page_size_for(query.limit)) {
      page.more = true;
      break;
    }
    const TaskNumber number(static_cast<uint32_t>(at));
    const TaskStatus task_status = scheduler.task_status_of(run->number, number);
    const bool has_ended = task_status.state == TaskState::kEnded;
    AuditEntry entry = {.task = number, .tries = task_status.tries};
    if (has_ended) {
      entry.verdict = task_status.last_attempt.verdict;
      entry.token = task_status.last_attempt.token;
      entry.verdict_index = task_status.change_sequence;
    }
    const std::string attempt_prefix =
        task_key(run->number, number, TaskRecordKind::kAttemptRecord);
    for (Table::Cursor cursor = scheduler.table().at_or_after(attempt_prefix);
         cursor.valid() && cursor.key().starts_with(attempt_prefix); cursor.next()) {
      if (decode_record<AttemptRecord>(cursor.record()).superseded) {
        ++entry.superseded;
      }
    }
    page.tasks.push_back(entry);
  }
  return page;
}

// ---- workers ------------------------------------------------------------------------------------

Answer answer_query(const SchedulerIndex& scheduler, const ListWorkers& query) {
  std::vector<const Worker*> workers;
  for (const auto& [pool_name, pool] : scheduler.pools()) {
    if (!query.pool.empty() && pool_name != query.pool) {
      continue;
    }
    for (auto at = pool.workers.upper_bound(query.after); at != pool.workers.end(); ++at) {
      workers.push_back(&at->second);
    }
  }
  std::sort(workers.begin(), workers.end(), [](const auto& a, const auto& b) {
    return std::pair(a->name, a->pool->name) < std::pair(b->name, b->pool->name);
  });
  WorkerPage page;
  for (const Worker* const worker : workers) {
    if (page.workers.size() >= page_size_for(query.limit) &&
        page.workers.back().name != worker->name) {
      page.more = true;
      break;
    }
    const WorkerRecord& record = *worker->record;
    page.workers.push_back({.name = worker->name,
                            .pool = worker->pool->name,
                            .instance = record.instance,
                            .cpu = record.cpu,
                            .cpu_used = worker->cpu_used,
                            .memory = record.memory,
                            .memory_used = worker->memory_used,
                            .slots = record.slots,
                            .labels = record.labels,
                            .address = record.address,
                            .draining = record.draining,
                            .running = worker->running(),
                            .done = record.done,
                            .failed = record.failed,
                            .registered_at = record.registered_at,
                            .status = record.status,
                            .attributes = record.attributes});
  }
  return page;
}

// Responds to a worker's heartbeat with the task attempts that the worker must stop. Cancelled
// attempts are included even if the heartbeat does not mention them, for example because the worker
// has not received them yet. Their resources and locks stay reserved until the worker confirms that
// they are not running.
Answer answer_query(const SchedulerIndex& scheduler, const Heartbeat& query) {
  const Result<const Worker*> found =
      scheduler.find_instance(query.pool, query.worker, query.instance);
  RETURN_IF_ERROR(found);
  const Worker& worker = **found;
  HeartbeatResult heartbeat_result = {.draining = worker.record->draining};
  for (const AttemptId& attempt : query.held_attempts) {
    const auto batch = worker.batches.find({attempt.run, attempt.token});
    if (batch == worker.batches.end() || !batch->second.tasks.contains(attempt.task) ||
        scheduler.is_stopping(attempt)) {
      heartbeat_result.attempts_to_stop.push_back(attempt);
    }
  }
  for (const AttemptId& attempt : worker.attempts()) {
    if (scheduler.is_stopping(attempt) && !std::ranges::contains(query.held_attempts, attempt)) {
      heartbeat_result.attempts_to_stop.push_back(attempt);
    }
  }
  return heartbeat_result;
}

Answer answer_query(const SchedulerIndex& scheduler, const FetchAssigned& query) {
  const Result<const Worker*> found =
      scheduler.find_instance(query.pool, query.worker, query.instance);
  RETURN_IF_ERROR(found);
  return make_lease_result(scheduler, leases_after(scheduler, **found, query.after));
}

Answer answer_query(const SchedulerIndex& scheduler, const Stats&) {
  TaskStats stats = {.runs = scheduler.runs().size(),
                     .workers = scheduler.worker_count(),
                     .bytes = scheduler.table().bytes(),
                     .counts = scheduler.task_counts()};
  stats.counts.attempts = scheduler.totals().attempts;
  stats.counts.attempts_lost = scheduler.totals().attempts_lost;
  stats.counts.superseded = scheduler.totals().superseded;
  return stats;
}

}  // namespace

Answer State::query(const Query& query, Stamp) const {
  const auto answer_one = [this]<class V>(const V& fields) -> Answer {
    if constexpr (std::is_same_v<V, History>) {
      return suites_.page(fields);
    } else {
      if constexpr (std::is_same_v<V, ListResults>) {
        if (!fields.name.empty()) {
          return find_named_task(scheduler_, fields, named_task_explainer_);
        }
      }
      return answer_query(scheduler_, fields);
    }
  };
  return std::visit(answer_one, query);
}

// Any worker that asks for tasks may be the one to get a task of its pool.
uint64_t State::tag_of(std::string_view subject) {
  Reader reader(subject);
  const auto kind = static_cast<char>(reader.u8());
  const std::string_view pool = reader.bytes();
  return change_tag_of(pool, kind == kAwaitTasks ? std::string_view() : reader.bytes());
}

// Returns nonzero if a client that waits on `subject` (a run or a worker) should be woken. A
// subject that no longer exists counts as ready, so that the client gets an error.
uint64_t State::ready_count(std::string_view subject) const {
  Reader reader(subject);
  const auto kind = static_cast<char>(reader.u8());
  const std::string_view pool = reader.bytes();
  const std::string_view name = reader.bytes();
  const Sequence after = reader.id<Sequence>();
  if (!reader.done()) {
    return 0;
  }
  if (kind == kAwaitTasks || kind == kAwaitPushedTasks) {
    const Worker* const worker = scheduler_.find_worker(pool, name);
    const bool is_removed = worker == nullptr;
    const bool has_task =
        !is_removed &&
        (kind == kAwaitTasks ? may_have_work(scheduler_, *worker)
                             : !leases_after(scheduler_, *worker, after).attempts.empty());
    return is_removed || has_task ? 1 : 0;
  }
  const Run* const run = scheduler_.find_run(pool, name);
  if (run == nullptr || run->record->state == RunState::kEnded) {
    return 1;
  }
  const bool has_ended_tasks = kind != kAwaitRunEnd && run->ended_by_sequence.upper_bound(after) !=
                                                           run->ended_by_sequence.end();
  const bool has_changes = kind == kAwaitEvents && run->unfinished_by_sequence.upper_bound(after) !=
                                                       run->unfinished_by_sequence.end();
  return has_ended_tasks || has_changes ? 1 : 0;
}

}  // namespace quorate::service::task
