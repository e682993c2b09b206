// SPDX-License-Identifier: Apache-2.0
// The queries of the task machine.
#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"
#include "service/task/fit.h"
#include "service/task/state.h"

namespace quorate::service::task {
namespace {

Status run_not_found() { return Status(Code::kNotFound, "there is no such run"); }

// The records hold no sentences of ours: what they say follows from their numbers.
std::string_view reason_of(const RunRecord& run) {
  if (run.outcome == RunOutcome::kTimedOut) {
    return "its time limit was over";
  }
  const uint64_t most = run.settings.failures_max;
  const bool failed_too_often = run.outcome == RunOutcome::kFailed && most != 0 &&
                                run.counts.failed + run.counts.lost >= most;
  return failed_too_often ? "too many failures" : run.reason;
}

// A worker says why it ended a task. If it says nothing, the cluster did so.
std::string_view message_of(const Try& last) {
  return last.verdict == Verdict::kTimedOut && last.message.empty()
             ? "its worker did not end it in time"
             : last.message;
}

TaskResult result_of(const Attempt& attempt, const Try& last, bool details) {
  return {.attempt = last.token.none() ? Attempt() : attempt,
          .verdict = last.verdict,
          .duration = last.duration,
          .code = last.code,
          .message = message_of(last),
          .output = details ? last.output : std::string_view(),
          .output_size = last.output_size};
}

bool is_wanted(const TaskView& task, Results::Which which) {
  const Verdict verdict = task.result.verdict;
  switch (which) {
    case Results::Which::kAll: return true;
    case Results::Which::kFailed:
      return task.state == TaskState::kEnded && !is_success(verdict) &&
             verdict != Verdict::kCancelled;
    case Results::Which::kFlaky: return task.flaky;
    case Results::Which::kRunning: return task.state == TaskState::kRunning;
    case Results::Which::kEnded: return task.state == TaskState::kEnded;
    case Results::Which::kWaiting: return task.state < TaskState::kRunning;
  }
  return false;
}

bool is_wanted(const RunRecord& run, List::Which which) {
  switch (which) {
    case List::Which::kAll: return true;
    case List::Which::kRunning: return run.state != RunState::kEnded;
    case List::Which::kFailed:
      return run.outcome == RunOutcome::kNone
                 ? run.counts.failed + run.counts.lost > 0
                 : run.outcome == RunOutcome::kFailed || run.outcome == RunOutcome::kTimedOut;
    case List::Which::kPassed: return run.outcome == RunOutcome::kPassed;
    case List::Which::kCancelled: return run.outcome == RunOutcome::kCancelled;
  }
  return false;
}

}  // namespace

Answer State::query(const Query& query, Stamp) const {
  return std::visit([this](const auto& fields) { return answer(fields); }, query);
}

// If a client waits for something that does not exist any more, it is ready, too, so that it is
// notified.
uint64_t State::ready(std::string_view subject) const {
  Reader reader(subject);
  const auto kind = static_cast<char>(reader.u8());
  const std::string_view pool = reader.bytes();
  const std::string_view name = reader.bytes();
  const Sequence after = reader.id<Sequence>();
  if (!reader.done()) {
    return 0;
  }
  if (kind == kTakes || kind == kLeases) {
    const Worker* const worker = find_worker(pool, name);
    const bool has_gone = worker == nullptr;
    const bool has_task =
        !has_gone && (kind == kTakes ? has_work(pools_.find(pool)->second, *worker)
                                     : !leased_after(*worker, after).tasks.empty());
    return has_gone || has_task ? 1 : 0;
  }
  const Run* const run = find_run(pool, name);
  if (run == nullptr || run->record->state == RunState::kEnded) {
    return 1;
  }
  const bool has_ends = kind != kWaitsForEnd && run->ended.upper_bound(after) != run->ended.end();
  const bool has_changes =
      kind == kFollows && run->changed.upper_bound(after) != run->changed.end();
  return has_ends || has_changes ? 1 : 0;
}

// Thousands of idle workers may ask after each entry of the log.
bool State::has_work(const Pool& pool, const Worker& worker) const {
  if (worker.idle_at == pool.changes) {
    return false;
  }
  const bool has_work = choose(pool, worker).has_value();
  worker.idle_at = has_work ? 0 : pool.changes;
  return has_work;
}

// ---- runs ---------------------------------------------------------------------------------------

RunView State::view_of(const Run& run, Holdups& holdups) const {
  const RunRecord& record = *run.record;
  RunView view = {.name = record.name,
                  .pool = record.pool,
                  .number = run.number,
                  .state = record.state,
                  .outcome = record.outcome,
                  .reason = reason_of(record),
                  .priority = record.settings.priority,
                  .weight = record.settings.weight,
                  .tasks = record.tasks,
                  .counts = record.counts,
                  .expected_left = record.expected_left,
                  .created_at = record.created_at,
                  .ended_at = record.ended_at,
                  .waits = holdups.of(run)};
  for (const auto& [worker, instance] : run.unfit) {
    view.unfit.push_back(parsed<UnfitRecord>(*table_.find(unfit_key(run.number, worker))).text);
  }
  return view;
}

Answer State::answer(const Info& query) const {
  const Run* const run = find_run(query.pool, query.run);
  Holdups holdups;
  return run == nullptr ? Answer(run_not_found()) : Answer(view_of(*run, holdups));
}

Answer State::answer(const Wait& query) const {
  const Run* const run = find_run(query.pool, query.run);
  if (run == nullptr) {
    return run_not_found();
  }
  const RunRecord& record = *run->record;
  return record.state == RunState::kEnded ? Ended{true, record.outcome, record.counts} : Ended();
}

// A page does not end between runs of the same millisecond, because the next page begins before
// that time.
Answer State::answer(const List& query) const {
  RunPage page;
  Holdups holdups;
  for (auto at = runs_.rbegin(); at != runs_.rend(); ++at) {
    const RunRecord& record = *at->second.record;
    const auto created = static_cast<uint64_t>(record.created_at.millis());
    if (record.dropped || !record.name.starts_with(query.prefix) ||
        (!query.pool.empty() && record.pool != query.pool) ||
        (query.before != 0 && created >= query.before) || !is_wanted(record, query.which)) {
      continue;
    }
    if (page.runs.size() >= page_of(query.limit) &&
        page.runs.back().created_at.millis() != record.created_at.millis()) {
      page.more = true;
      break;
    }
    page.runs.push_back(view_of(at->second, holdups));
  }
  return page;
}

// ---- tasks --------------------------------------------------------------------------------------

TaskView State::view_of(const Run& run, const Task& task, bool details) const {
  const Course& course = task.course;
  const Try& last = course.last;
  const bool is_blocked = run.blocked.contains(task.number) || run.doomed.contains(task.number);
  TaskView view = {.task = task.number,
                   .name = task.spec.name,
                   .state = is_blocked ? TaskState::kBlocked : course.state,
                   .flaky = course.flaky,
                   .tries = course.tries,
                   .sequence = course.changed,
                   .worker = last.worker,
                   .started_at = last.started_at,
                   .result = result_of({run.number, task.number, last.token}, last, details),
                   .arguments = task.spec.arguments,
                   .retry_at = course.state == TaskState::kDelayed ? course.until : Stamp()};
  if (const Worker* const worker = find_worker(run.pool->name, last.worker)) {
    view.address = worker->record->address;
  }
  if (!details) {
    return view;
  }
  view.result.value = last.value;
  const std::string tries = task_key(run.number, task.number, Part::kTry);
  for (Table::Cursor at = table_.at_or_after(tries); at.valid() && at.key().starts_with(tries);
       at.next()) {
    const Try other = parsed<Try>(at.record());
    view.others.push_back({result_of({run.number, task.number, other.token}, other, true),
                           other.superseded, other.worker, other.started_at});
  }
  return view;
}

Sentence State::why_of(const Run& run, const Task& task, Holdups& holdups) const {
  constexpr size_t kNamedMax = 8;  // each of them is looked up
  if (task.course.state == TaskState::kDelayed) {
    return {std::string(kWhyDelayed)};
  }
  if (task.course.state != TaskState::kWaiting || run.doomed.contains(task.number)) {
    return {};
  }
  const auto blocked = run.blocked.find(task.number);
  if (blocked == run.blocked.end()) {
    return holdups.of(run, run.pool->shapes.find(needs_key(task.spec))->second).why;
  }
  const bool is_one = blocked->second == 1;
  if (task.spec.after.size() + task.spec.after_success.size() > kNamedMax) {
    return {std::to_string(blocked->second) + " earlier " + (is_one ? "task" : "tasks") +
            " must end first"};
  }
  std::set<TaskNumber> others(task.spec.after.begin(), task.spec.after.end());
  others.insert(task.spec.after_success.begin(), task.spec.after_success.end());
  std::string numbers;
  for (const TaskNumber other : others) {
    if (course_of(run.number, other).state != TaskState::kEnded) {
      numbers += (numbers.empty() ? "" : ", ") + std::to_string(other.value());
    }
  }
  return {(is_one ? "task " : "tasks ") + numbers + " must end first"};
}

Answer State::answer(const Results& query) const {
  const Run* const run = find_run(query.pool, query.run);
  if (run == nullptr) {
    return run_not_found();
  }
  TaskPage page;
  Holdups holdups;
  size_t bytes = 0;
  uint64_t looked_at = 0;
  for (uint64_t at = query.after + 1; at > query.after && at <= run->record->tasks; ++at) {
    if (page.tasks.size() == page_of(query.limit) || bytes > limits::kScanBytesMax ||
        looked_at++ == limits::kTaskLookedAtMax) {
      page.more = true;
      page.next = at - 1;
      break;
    }
    const Task task = task_of(*run, TaskNumber(static_cast<uint32_t>(at)));
    TaskView view = view_of(*run, task, query.details);
    if (is_wanted(view, query.which)) {
      view.why = why_of(*run, task, holdups);
      view.payload = query.payloads ? task.spec.payload : std::string_view();
      bytes += size_of(view);
      page.tasks.push_back(std::move(view));
    }
  }
  return page;
}

size_t State::size_of(const TaskView& task) {
  size_t bytes = task.name.size() + task.arguments.size() + task.payload.size() +
                 task.why.text.size() + task.result.message.size() + task.result.output.size() +
                 task.result.value.size();
  for (const AttemptView& other : task.others) {
    bytes += other.result.message.size() + other.result.output.size();
  }
  return bytes;
}

Answer State::answer(const Events& query) const {
  const Run* const run = find_run(query.pool, query.run);
  if (run == nullptr) {
    return run_not_found();
  }
  EventPage page;
  size_t bytes = 0;
  auto ended = run->ended.upper_bound(query.after);
  auto changed = query.only_ends ? run->changed.end() : run->changed.upper_bound(query.after);
  while (page.tasks.size() < page_of(query.limit) && bytes <= limits::kScanBytesMax &&
         (ended != run->ended.end() || changed != run->changed.end())) {
    const bool is_end = changed == run->changed.end() ||
                        (ended != run->ended.end() && ended->first < changed->first);
    const TaskNumber number = is_end ? (ended++)->second : (changed++)->second;
    const Task task = task_of(*run, number);
    TaskView& view = page.tasks.emplace_back(view_of(*run, task, false));
    view.result.value = query.values ? task.course.last.value : std::string_view();
    bytes += size_of(view);
  }
  page.ended = run->record->state == RunState::kEnded && ended == run->ended.end();
  return page;
}

// This only uses the records of the tasks, not the counters of the run.
Answer State::answer(const Audit& query) const {
  const Run* const run = find_run(query.pool, query.run);
  if (run == nullptr) {
    return run_not_found();
  }
  ProofPage page = {.state = run->record->state,
                    .submitted = run->record->tasks,
                    .ended = run->record->counts.ended()};
  for (uint64_t at = query.after + 1; at > query.after && at <= run->record->tasks; ++at) {
    if (page.tasks.size() == page_of(query.limit)) {
      page.more = true;
      break;
    }
    const TaskNumber number(static_cast<uint32_t>(at));
    const Course course = course_of(run->number, number);
    const bool has_ended = course.state == TaskState::kEnded;
    Proof proof = {.task = number, .tries = course.tries};
    if (has_ended) {
      proof.verdict = course.last.verdict;
      proof.token = course.last.token;
      proof.counted = course.changed;
    }
    const std::string tries = task_key(run->number, number, Part::kTry);
    for (Table::Cursor one = table_.at_or_after(tries); one.valid() && one.key().starts_with(tries);
         one.next()) {
      proof.superseded += parsed<Try>(one.record()).superseded ? 1 : 0;
    }
    page.tasks.push_back(proof);
  }
  return page;
}

Answer State::answer(const History& query) const {
  HistoryPage page;
  const std::string suite = test_key(query.pool, query.suite);
  uint64_t looked_at = 0;
  for (Table::Cursor at = table_.at_or_after(suite + std::string(query.after));
       at.valid() && at.key().starts_with(suite); at.next()) {
    const std::string_view name = at.key().substr(suite.size());
    if (name == query.after) {
      continue;
    }
    if (page.tests.size() == page_of(query.limit) || looked_at++ == limits::kTaskLookedAtMax) {
      page.more = true;
      break;
    }
    page.next = name;
    const TestRecord test = parsed<TestRecord>(at.record());
    if (!query.flaky || test.last.find('f') != std::string_view::npos) {
      page.tests.push_back({name, test.expected, test.runs, test.failures, test.flakes, test.last});
    }
  }
  page.next = page.more ? page.next : std::string_view();
  return page;
}

// ---- workers ------------------------------------------------------------------------------------

Answer State::answer(const Workers& query) const {
  std::vector<std::pair<const Worker*, const Pool*>> all;
  for (const auto& [pool_name, pool] : pools_) {
    if (!query.pool.empty() && pool_name != query.pool) {
      continue;
    }
    for (auto at = pool.workers.upper_bound(query.after); at != pool.workers.end(); ++at) {
      all.emplace_back(&at->second, &pool);
    }
  }
  std::sort(all.begin(), all.end(), [](const auto& a, const auto& b) {
    return std::pair(a.first->name, a.second->name) < std::pair(b.first->name, b.second->name);
  });
  WorkerPage page;
  for (const auto& [worker, pool] : all) {
    if (page.workers.size() == page_of(query.limit)) {
      page.more = true;
      break;
    }
    const WorkerRecord& record = *worker->record;
    page.workers.push_back({.name = worker->name,
                            .pool = pool->name,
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
                            .registered_at = record.registered_at});
  }
  return page;
}

// The worker must also stop what it has not received yet: until it reports such an attempt, this
// keeps its room and its locks.
Answer State::answer(const Beat& query) const {
  const Result<const Worker*> found = find_instance(query.pool, query.worker, query.instance);
  RETURN_IF_ERROR(found);
  const Worker& worker = **found;
  Beaten beaten = {.draining = worker.record->draining};
  const auto counts = [this](const Attempt& attempt) {
    return !runs_.at(attempt.run).stopping.contains({attempt.task, attempt.token});
  };
  for (const Attempt& attempt : query.held) {
    const auto batch = worker.batches.find({attempt.run, attempt.token});
    if (batch == worker.batches.end() || !batch->second.tasks.contains(attempt.task) ||
        !counts(attempt)) {
      beaten.stop.push_back(attempt);
    }
  }
  for (const auto& [key, batch] : worker.batches) {
    for (const TaskNumber task : batch.tasks) {
      const Attempt attempt = {key.first, task, key.second};
      if (!counts(attempt) &&
          std::find(query.held.begin(), query.held.end(), attempt) == query.held.end()) {
        beaten.stop.push_back(attempt);
      }
    }
  }
  return beaten;
}

// The attempts of a worker behind its lease `after` that still count, as many as one response can
// carry.
State::NewLeases State::leased_after(const Worker& worker, Sequence after) const {
  std::map<uint64_t, std::pair<RunNumber, Sequence>> fresh;
  for (const auto& [key, batch] : worker.batches) {
    if (batch.lease > after.value()) {
      fresh.emplace(batch.lease, key);
    }
  }
  NewLeases leased = {.last = after.value()};
  std::set<RunNumber> runs;
  size_t bytes = 0;
  for (const auto& [lease, key] : fresh) {
    if (bytes > limits::kScanBytesMax) {
      break;
    }
    leased.last = lease;
    for (const TaskNumber task : worker.batches.at(key).tasks) {
      if (!runs_.at(key.first).stopping.contains({task, key.second})) {
        leased.tasks.push_back({key.first, task, key.second});
        bytes += leased_bytes(leased.tasks.back(), runs);
      }
    }
  }
  return leased;
}

Answer State::answer(const Next& query) const {
  const Result<const Worker*> found = find_instance(query.pool, query.worker, query.instance);
  RETURN_IF_ERROR(found);
  const NewLeases leased = leased_after(**found, query.after);
  return taken_of(leased.tasks, leased.last);
}

Answer State::answer(const Stats&) const {
  Usage usage = {.runs = runs_.size(), .workers = workers_, .bytes = table_.bytes()};
  for (const auto& [number, run] : runs_) {
    add_up(run.record->counts, usage.counts);
  }
  usage.counts.attempts = totals_.attempts;
  usage.counts.attempts_lost = totals_.attempts_lost;
  usage.counts.superseded = totals_.superseded;
  return usage;
}

}  // namespace quorate::service::task
