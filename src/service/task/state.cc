// SPDX-License-Identifier: Apache-2.0
// Runs: creating, changing, retrying and cancelling them.
#include "service/task/state.h"

#include <algorithm>
#include <map>
#include <set>
#include <type_traits>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::task {
namespace {

Status no_such_run() { return Status(Code::kNotFound, "there is no such run"); }

Status full_of(std::string_view what) {
  return Status(Code::kQuotaExceeded, "the group has as many " + std::string(what) + " as it may");
}

template <class T>
void set_if(const std::optional<T>& from, T& to) {
  to = from.value_or(to);
}

bool has_same_needs(const Submit::Task& a, const Submit::Task& b) {
  return a.family == b.family && a.cpu == b.cpu && a.memory == b.memory && a.slots == b.slots &&
         a.locks == b.locks && a.labels == b.labels && a.alone == b.alone;
}

// The tasks that wait for this one, with those that were cancelled meanwhile.
size_t followers_of(const Run& run, TaskNumber number) {
  const auto found = run.followers.find(number);
  return found == run.followers.end() ? 0 : found->second.size();
}

size_t size_of_task(const Submit::Task& task) {
  constexpr size_t kRest = 64;  // the key, and fields that are short
  return kRest + task.name.size() + task.payload.size() + task.arguments.size();
}

}  // namespace

Answer State::apply(const Command& command, const Moment& moment) {
  steps_left_ = limits::kTaskStepMax;
  const auto run_one = [&](const auto& verb) {
    Answer answer = run(verb, moment);
    if constexpr (!std::is_same_v<std::decay_t<decltype(verb)>, Take> &&
                  requires { verb.pool; }) {  // take does it before its answer
      if (!std::holds_alternative<Status>(answer)) {
        push(verb.pool, moment);
      }
    }
    return answer;
  };
  Answer answer = std::visit(run_one, command);
  save_touched();
  return answer;
}

// ---- what is there ------------------------------------------------------------------------------

const Run* State::find_run(std::string_view pool, std::string_view name) const {
  const auto home = pools_.find(pool);
  if (home == pools_.end()) {
    return nullptr;
  }
  const auto found = home->second.names.find(name);
  return found == home->second.names.end() ? nullptr : &runs_.at(found->second);
}

Run* State::find_run(std::string_view pool, std::string_view name) {
  return const_cast<Run*>(std::as_const(*this).find_run(pool, name));
}

Run* State::find_run(RunNumber number) {
  const auto found = runs_.find(number);
  return found == runs_.end() ? nullptr : &found->second;
}

bool State::has_run(std::string_view pool, RunNumber number) {
  const Run* const run = find_run(number);
  return run != nullptr && run->pool->name == pool;
}

Pool& State::pool_of(std::string_view name) {
  const auto place = pools_.try_emplace(std::string(name)).first;
  place->second.name = place->first;
  return place->second;
}

void State::forget_if_unused(Pool& pool) {
  if (pool.runs == 0 && pool.workers.empty()) {
    pools_.erase(pools_.find(pool.name));
  }
}

Result<Run*> State::find_or_make(std::string_view pool, std::string_view name,
                                 const Moment& moment) {
  if (Run* const found = find_run(pool, name)) {
    return found;
  }
  if (runs_.size() >= limits::kTaskRunsMax) {
    return full_of("runs");
  }
  ++totals_.last_run;
  totals_touched_ = true;
  Run& run = runs_[totals_.last_run];
  run.number = totals_.last_run;
  run.pool = &pool_of(pool);
  run.record = OwnedVerb<RunRecord>(
      {.pool = pool, .name = name, .created_at = moment.at, .changed_at = moment.at});
  run.pool->names.emplace(name, run.number);
  ++run.pool->runs;
  return &run;
}

void State::touch(Run& run) {
  if (!std::exchange(run.is_touched, true)) {
    touched_runs_.push_back(&run);
  }
}

void State::touch(Worker& worker, const Pool& pool) {
  if (!std::exchange(worker.is_touched, true)) {
    touched_workers_.emplace_back(&worker, &pool);
  }
}

void State::save_touched() {
  for (Run* const run : touched_runs_) {
    run->is_touched = false;
    table_.put(run_key(Kind::kRun, run->number), encoded(*run->record));
  }
  for (const auto& [worker, pool] : touched_workers_) {
    worker->is_touched = false;
    table_.put(worker_key(pool->name, worker->name), encoded(*worker->record));
  }
  if (std::exchange(totals_touched_, false)) {
    totals_.hand = hand_;
    table_.put(totals_key(), encoded(totals_));
  }
  touched_runs_.clear();
  touched_workers_.clear();
}

// ---- submitting ---------------------------------------------------------------------------------

Answer State::run(const Submit& command, const Moment& moment) {
  const Run* const before = find_run(command.pool, command.run);
  const uint64_t there = before == nullptr ? 0 : before->record->tasks;
  const uint64_t first = command.first == 0 ? there + 1 : command.first;
  if (first > there + 1) {
    return Status(Code::kPreconditionFailed, "tasks are missing before place " +
                                                 std::to_string(first) + ": the run has " +
                                                 std::to_string(there));
  }
  const size_t known = std::min<uint64_t>(command.tasks.size(), there + 1 - first);
  RETURN_IF_ERROR(check_tasks(before, command, first, known));
  RETURN_IF_ERROR(check_shared(before, command.plan));
  const Result<Run*> made = find_or_make(command.pool, command.run, moment);
  RETURN_IF_ERROR(made);
  Run& run = **made;
  configure(run, command.plan);
  if (!run.stands) {
    // The run had no waiting tasks until now, so it has no claim to be preferred: it begins level
    // with the others.
    const uint64_t rank = 9 - run.record->settings.priority;
    const auto turn = run.pool->order.lower_bound({.rank = rank});
    if (turn != run.pool->order.end() && turn->rank == rank) {
      run.record->served = std::max(run.record->served, turn->served);
    }
  }
  for (size_t at = known; at < command.tasks.size(); ++at) {
    add(run, TaskNumber(static_cast<uint32_t>(first + at)), command.tasks[at]);
  }
  if (command.last && run.record->state == RunState::kOpen) {
    run.record->state = RunState::kSealed;
  }
  work(run, moment);
  return Submitted{first, command.tasks.size() - known, known};
}

// Checks that all tasks from `known` on can be added.
Status State::check_tasks(const Run* run, const Submit& command, uint64_t first,
                          size_t known) const {
  const uint64_t added = command.tasks.size() - known;
  if (added == 0) {
    return Status::success();
  }
  if (run != nullptr &&
      (run->record->state != RunState::kOpen || run->record->outcome != RunOutcome::kNone)) {
    return Status(Code::kPreconditionFailed,
                  "no more tasks may come: the run was sealed, or has ended. Choose another name, "
                  "or drop the old run first");
  }
  if (first + command.tasks.size() - 1 > limits::kTasksOfRunMax) {
    return Status(Code::kQuotaExceeded, "the run has as many tasks as it may");
  }
  size_t bytes = 0;
  std::set<std::string> needs;
  std::map<TaskNumber, size_t> followers;
  for (size_t at = known; at < command.tasks.size(); ++at) {
    const Submit::Task& task = command.tasks[at];
    bytes += size_of_task(task);
    if (at == known || !has_same_needs(task, command.tasks[at - 1])) {
      needs.insert(needs_key(task));
    }
    for (const auto* const list : {&task.after, &task.after_success}) {
      for (const TaskNumber other : *list) {
        if (other.value() >= first + at) {
          return Status(Code::kInvalidArgument,
                        "task " + std::to_string(first + at) + " waits for task " +
                            std::to_string(other.value()) + ", which must come before it");
        }
        ++followers[other];
      }
    }
  }
  for (const auto& [number, count] : followers) {
    if (count + (run == nullptr ? 0 : followers_of(*run, number)) > limits::kTaskFollowersMax) {
      return Status(Code::kQuotaExceeded, "too many tasks wait for task " +
                                              std::to_string(number.value()) +
                                              ": put one in between");
    }
  }
  const auto pool = pools_.find(command.pool);
  const size_t shapes = pool == pools_.end() ? 0 : pool->second.shapes.size();
  if (shapes + needs.size() > limits::kTaskShapesMax) {
    return Status(Code::kQuotaExceeded, "the tasks of the pool have too many different needs");
  }
  return table_.bytes() + bytes > options_.bytes_max ? full_of("bytes of tasks")
                                                     : Status::success();
}

// Checks that there is room for what the tasks of the run share. The same text again takes none.
Status State::check_shared(const Run* run, const Plan& plan) const {
  const size_t size = plan.shared.value_or("").size();
  const auto before =
      run == nullptr ? std::nullopt : table_.find(run_key(Kind::kShared, run->number));
  const size_t old = before.value_or("").size();
  return size <= old || table_.bytes() + size - old <= options_.bytes_max
             ? Status::success()
             : Status(Code::kQuotaExceeded,
                      "the group has no room for 'shared': drop runs that have ended");
}

// Returns nothing if there is no room for the text.
std::string_view State::fitting(std::string_view text) const {
  return table_.bytes() + text.size() <= options_.bytes_max ? text : std::string_view();
}

void State::add(Run& run, TaskNumber number, const Submit::Task& given) {
  Task task = {.number = number, .spec = given};
  const std::string_view suite = run.record->settings.suite;
  if (given.expected == Duration() && !suite.empty()) {
    // The expected duration is stored with the task, since the history of the suite continues to
    // change.
    if (const auto test = table_.find(test_key(run.pool->name, suite, given.name))) {
      task.spec.expected = parsed<TestRecord>(*test).expected;
    }
  }
  run.record->tasks = number.value();
  enter(run, task);
  table_.put(task_key(run.number, number, Part::kSpec), encoded(task.spec));
}

void State::configure(Run& run, const Plan& plan) {
  touch(run);
  if (plan == Plan()) {
    schedule(run);
    return;
  }
  stand_down(run);
  RunRecord record = *run.record;
  Settings& settings = record.settings;
  set_if(plan.priority, settings.priority);
  set_if(plan.weight, settings.weight);
  set_if(plan.failures_max, settings.failures_max);
  set_if(plan.time_limit, settings.time_limit);
  set_if(plan.retries, settings.retries);
  set_if(plan.backoff, settings.backoff);
  set_if(plan.keep, settings.keep);
  set_if(plan.suite, settings.suite);
  set_if(plan.seal_after, settings.seal_after);
  run.record = OwnedVerb<RunRecord>(record);
  stand(run);
  schedule(run);
  if (plan.shared.has_value()) {
    table_.put(run_key(Kind::kShared, run.number), *plan.shared);
  }
}

Answer State::run(const Configure& command, const Moment& moment) {
  const Run* const before = find_run(command.pool, command.run);
  const bool is_new = before == nullptr;
  RETURN_IF_ERROR(check_shared(before, command.plan));
  const Result<Run*> made = find_or_make(command.pool, command.run, moment);
  RETURN_IF_ERROR(made);
  configure(**made, command.plan);
  ++news_;
  return Configured{is_new};
}

// ---- retrying -----------------------------------------------------------------------------------

Answer State::run(const Rerun& command, const Moment& moment) {
  const Run* const old = find_run(command.pool, command.run);
  if (old == nullptr) {
    return no_such_run();
  }
  const std::string name =
      std::string(command.run) + "-retry-" + std::to_string(totals_.last_run.next().value());
  if (name.size() > limits::kNameBytesMax) {
    return Status(Code::kTooLarge, "the name of the run is too long to name a retry after it");
  }
  if (find_run(command.pool, name) != nullptr) {
    return Status(Code::kAlreadyExists, "the name for the retry is taken: drop the run " + name);
  }
  const Settings& settings = old->record->settings;
  Submit submit = {.run = name,
                   .pool = command.pool,
                   .last = true,
                   .plan = {.priority = settings.priority,
                            .weight = settings.weight,
                            .failures_max = settings.failures_max,
                            .time_limit = settings.time_limit,
                            .retries = settings.retries,
                            .backoff = settings.backoff,
                            .keep = settings.keep,
                            .suite = settings.suite,
                            .shared = table_.find(run_key(Kind::kShared, old->number))}};
  size_t others = 0;
  for (const TaskNumber number : std::set(command.tasks.begin(), command.tasks.end())) {
    Result<Submit::Task> task = task_to_retry(*old, number);
    RETURN_IF_ERROR(task);
    others += task->after.size() + task->after_success.size();
    if (others > limits::kTaskAfterOfBatchMax) {
      return Status(Code::kTooLarge, "these tasks wait for too many others: retry fewer at a time");
    }
    task->after = task->after_success = {};
    submit.tasks.push_back(std::move(*task));
  }
  if (const Fault fault = submit.error(); fault.code != Code::kOk) {
    return Status(fault.code, std::string(fault.text));
  }
  // The tasks view the table, which is about to change.
  const Answer answer = run(*OwnedVerb<Submit>(submit), moment);
  return std::holds_alternative<Status>(answer)
             ? answer
             : Answer(Retried{find_run(command.pool, name)->record->name});
}

Result<Submit::Task> State::task_to_retry(const Run& run, TaskNumber number) const {
  if (!has_task(run, number)) {
    return Status(Code::kNotFound, "the run has no such task");
  }
  Task task = task_of(run, number);
  const std::string title = "task " + std::to_string(number.value());
  if (task.course.state != TaskState::kEnded) {
    return Status(Code::kPreconditionFailed, title + " has not ended");
  }
  for (const auto* const list : {&task.spec.after_success, &task.spec.after}) {
    for (const TaskNumber other : *list) {
      const Course course = course_of(run.number, other);
      const bool has_ended = course.state == TaskState::kEnded;
      if (!has_ended || (list == &task.spec.after_success && !is_success(course.last.verdict))) {
        return Status(Code::kPreconditionFailed,
                      title + " needs task " + std::to_string(other.value()) + ", which has not " +
                          (has_ended ? "succeeded" : "ended"));
      }
    }
  }
  return std::move(task.spec);
}

// ---- cancelling ---------------------------------------------------------------------------------

// work() cancels the rest of its tasks.
void State::stop(Run& run, RunOutcome outcome, std::string_view reason) {
  if (run.record->outcome != RunOutcome::kNone) {
    return;
  }
  stand_down(run);
  RunRecord record = *run.record;
  record.outcome = outcome;
  record.reason = reason;
  run.record = OwnedVerb<RunRecord>(record);
  touch(run);
}

Answer State::run(const Cancel& command, const Moment& moment) {
  Run* const run = find_run(command.pool, command.run);
  if (run == nullptr) {
    return no_such_run();
  }
  const uint64_t before = run->record->counts.living();
  if (command.tasks.empty()) {
    if (run->record->state != RunState::kEnded) {
      stop(*run, RunOutcome::kCancelled, command.reason);
    }
    work(*run, moment);
    return Cancelled{before};
  }
  if (!std::all_of(command.tasks.begin(), command.tasks.end(),
                   [run](TaskNumber task) { return has_task(*run, task); })) {
    return Status(Code::kNotFound, "the run has no such task");
  }
  uint64_t count = 0;
  for (const TaskNumber task : command.tasks) {
    const Course course = course_of(run->number, task);
    if (course.state != TaskState::kEnded && (!command.unstarted || course.tries == 0)) {
      end_unrun(*run, task, Verdict::kCancelled, moment);
      ++count;
    }
  }
  work(*run, moment);
  return Cancelled{count};
}

Answer State::run(const Drop& command, const Moment& moment) {
  Run* const run = find_run(command.pool, command.run);
  if (run == nullptr) {
    return no_such_run();
  }
  if (run->record->state != RunState::kEnded) {
    return Status(Code::kPreconditionFailed, "the run has not ended; cancel it first");
  }
  drop(*run, moment);
  return Dropped{};
}

void State::drop(Run& run, const Moment& moment) {
  run.record->dropped = true;
  run.pool->names.erase(run.pool->names.find(run.record->name));
  touch(run);
  work(run, moment);
}

}  // namespace quorate::service::task
