// SPDX-License-Identifier: Apache-2.0
// One task: its place in the order, its attempts, and its end.
#include <algorithm>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/task/state.h"

namespace quorate::service::task {
namespace {

// The assumed duration of a task if it is unknown.
constexpr Duration kUnknownTime = Duration::millis(100);
// The pause before a repetition is never longer than this.
constexpr Duration kPauseMost = Duration::seconds(3'600);
// The duration of one task counts for at most this much in the remaining time and in the work done
// for a run, so that the sums over all tasks do not overflow.
constexpr Duration kCountedMost = Duration::seconds(7'200);
// The weight of the old mean when a test's duration is updated.
constexpr int64_t kOldShare = 3;
// A task that waits for so many others takes twice as long to end as one that waits for none.
constexpr size_t kOthersPerStep = 50;
// The number of tests that are compared to find one to drop.
constexpr int kForgetAmong = 16;

Duration time_of(const Submit::Task& task) {
  return task.expected == Duration() ? kUnknownTime : task.expected;
}

Duration counted(Duration time) { return std::min(time, kCountedMost); }

Duration pause_after(uint64_t failures, Duration first) {
  Duration pause = first;
  for (; failures > 1 && pause < kPauseMost && pause > Duration(); --failures) {
    pause = pause * 2;
  }
  return pause;
}

// The counter of tasks that ended with this verdict.
uint64_t& place_of(Counts& counts, Verdict verdict) {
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

std::string_view worker_to_avoid(const Course& course) {
  return course.tries == 0 ? std::string_view() : course.last.worker;
}

}  // namespace

State::Task State::task_of(const Run& run, TaskNumber number) const {
  const auto spec = table_.find(task_key(run.number, number, Part::kSpec));
  ASSERT(spec.has_value());
  return {number, parsed<Submit::Task>(*spec), course_of(run.number, number)};
}

Course State::course_of(RunNumber run, TaskNumber number) const {
  const auto course = table_.find(task_key(run, number, Part::kCourse));
  return course.has_value() ? parsed<Course>(*course) : Course();
}

Sequence State::next_sequence(Run& run, const Moment& moment) {
  Sequence& last = run.record->last;
  last = std::max(last.next(), Sequence(moment.index.value()));
  return last;
}

// ---- derived state: these do not change the table, so views of it stay valid --------------------

Shape& State::shape_of(Pool& pool, const Submit::Task& task) {
  const auto [place, is_new] = pool.shapes.try_emplace(needs_key(task));
  if (is_new) {
    place->second.key = place->first;
    place->second.needs = parsed<Needs>(place->first);
  }
  return place->second;
}

void State::release(Pool& pool, Shape& shape) {
  if (--shape.tasks == 0) {
    pool.shapes.erase(pool.shapes.find(shape.key));
  }
}

void State::enter(Run& run, const Task& task) {
  const Course& course = task.course;
  RunRecord& record = *run.record;
  if (!course.changed.none()) {
    auto& events = course.state == TaskState::kEnded ? run.ended : run.changed;
    events.emplace_hint(events.end(), course.changed, task.number);
  }
  if (course.state == TaskState::kEnded) {
    ++place_of(record.counts, course.last.verdict);
    record.counts.flaky += course.flaky ? 1 : 0;
    return;
  }
  record.expected_left = record.expected_left + counted(task.spec.expected);
  Shape& shape = shape_of(*run.pool, task.spec);
  ++shape.tasks;
  if (course.until != Stamp()) {
    due_.add(course.until, task_key(run.number, task.number, Part::kCourse));
  }
  if (course.state == TaskState::kRunning) {
    ++record.counts.running;
    run.running.insert(task.number);
    occupy(run, task.number, course.last, shape);
  } else if (course.state == TaskState::kDelayed) {
    ++record.counts.waiting;
    run.delayed.insert(task.number);
  } else {
    wait_or_block(run, task, shape);
  }
}

void State::leave(Run& run, const Task& task) {
  const Course& course = task.course;
  RunRecord& record = *run.record;
  if (!course.changed.none()) {
    (course.state == TaskState::kEnded ? run.ended : run.changed).erase(course.changed);
  }
  if (course.state == TaskState::kEnded) {
    --place_of(record.counts, course.last.verdict);
    record.counts.flaky -= course.flaky ? 1 : 0;
    return;
  }
  record.expected_left = record.expected_left - counted(task.spec.expected);
  Shape& shape = shape_of(*run.pool, task.spec);
  if (course.until != Stamp()) {
    due_.remove(course.until, task_key(run.number, task.number, Part::kCourse));
  }
  if (course.state == TaskState::kRunning) {
    --record.counts.running;
    run.running.erase(task.number);
    vacate(run, task.number, course.last);
  } else if (course.state == TaskState::kDelayed) {
    --record.counts.waiting;
    run.delayed.erase(task.number);
  } else if (run.blocked.erase(task.number) + run.doomed.erase(task.number) > 0) {
    --record.counts.blocked;
  } else {
    leave_line(run, task, shape);
  }
  release(*run.pool, shape);
}

void State::wait_or_block(Run& run, const Task& task, Shape& shape) {
  std::map<TaskNumber, bool> others;  // true: it must succeed
  if (task.course.tries == 0 && !MUTANT(task_forgets_the_order)) {
    for (const TaskNumber other : task.spec.after) {
      others[other] = false;
    }
    for (const TaskNumber other : task.spec.after_success) {
      others[other] = true;
    }
  }
  bool is_doomed = false;
  std::erase_if(others, [&](const auto& other) {
    const Course course = course_of(run.number, other.first);
    const bool has_ended = course.state == TaskState::kEnded;
    is_doomed = is_doomed || (has_ended && !is_success(course.last.verdict) && other.second);
    return has_ended;
  });
  if (others.empty() && !is_doomed) {
    stand_in_line(run, task, shape);
    return;
  }
  ++run.record->counts.blocked;
  // Also if it is doomed: the number of followers has a limit, and must not depend on whether the
  // task that it needs had failed when it was submitted, or when a snapshot was restored.
  for (const auto& [other, needs_success] : others) {
    run.followers[other].push_back({task.number, needs_success});
  }
  if (is_doomed) {
    run.doomed.insert(task.number);
  } else {
    run.blocked.emplace(task.number, others.size());
  }
}

// Updates the tasks that wait for a task that has ended.
void State::release_followers(Run& run, TaskNumber ended, bool is_success) {
  const auto found = run.followers.find(ended);
  if (found == run.followers.end()) {
    return;
  }
  const std::vector<Follower> followers = std::move(found->second);
  run.followers.erase(found);
  for (const auto& [number, needs_success] : followers) {
    const auto blocked = run.blocked.find(number);
    if (blocked == run.blocked.end()) {
      continue;  // it was cancelled, or is doomed already
    }
    if (!is_success && needs_success) {
      run.blocked.erase(blocked);
      run.doomed.insert(number);
    } else if (--blocked->second == 0) {
      run.blocked.erase(blocked);
      --run.record->counts.blocked;
      const Task task = task_of(run, number);
      stand_in_line(run, task, shape_of(*run.pool, task.spec));
    }
  }
}

void State::stand_in_line(Run& run, const Task& task, Shape& shape) {
  ++run.pool->changes;
  Line& line = run.lines[shape.key];
  const std::string_view avoided = worker_to_avoid(task.course);
  auto turns = line.find(avoided);
  if (turns == line.end()) {
    turns = line.emplace(std::string(avoided), std::set<Turn>()).first;
  }
  turns->second.insert(turns->second.end(), Turn::of(task.number, task.spec.expected));
  ++run.record->counts.waiting;
  ++shape.waiting;
  if (++run.waiting == 1) {
    stand(run);
  }
}

void State::leave_line(Run& run, const Task& task, Shape& shape) {
  const auto line = run.lines.find(shape.key);
  const auto turns = line->second.find(worker_to_avoid(task.course));
  turns->second.erase(Turn::of(task.number, task.spec.expected));
  if (turns->second.empty()) {
    line->second.erase(turns);
  }
  if (line->second.empty()) {
    run.lines.erase(line);
  }
  --run.record->counts.waiting;
  --shape.waiting;
  if (--run.waiting == 0) {
    stand_down(run);
  }
}

void State::stand(Run& run) {
  const RunRecord& record = *run.record;
  if (!run.stands && run.waiting > 0 && record.outcome == RunOutcome::kNone) {
    run.pool->order.insert({9 - record.settings.priority, record.served, run.number});
    run.stands = true;
    ++run.pool->changes;
  }
}

void State::stand_down(Run& run) {
  if (std::exchange(run.stands, false)) {
    run.pool->order.erase({9 - run.record->settings.priority, run.record->served, run.number});
  }
}

void State::charge(Run& run, const Submit::Task& task, Duration worked, Duration before) {
  const uint64_t share = std::max<uint64_t>(task.cpu, 1);
  const auto units = [&](Duration time) {
    return static_cast<uint64_t>(counted(time).micros()) * share / run.record->settings.weight;
  };
  stand_down(run);
  uint64_t& served = run.record->served;
  served = served + units(worked) - std::min(served, units(before));
  stand(run);
}

void State::occupy(Run& run, TaskNumber task, const Try& attempt, const Shape& shape) {
  Worker& worker = run.pool->workers.find(attempt.worker)->second;
  Batch& batch = worker.batches[{run.number, attempt.token}];
  if (batch.shape == nullptr) {
    batch.shape = &shape;
    batch.lease = attempt.lease;
    run.pool->use(worker, worker.cpu_used + shape.needs.cpu);
    worker.reserve(shape.needs);
    run.pool->locks.insert(shape.needs.locks.begin(), shape.needs.locks.end());
  }
  batch.tasks.insert(task);
}

void State::vacate(Run& run, TaskNumber task, const Try& attempt) {
  Worker& worker = run.pool->workers.find(attempt.worker)->second;
  const auto batch = worker.batches.find({run.number, attempt.token});
  batch->second.tasks.erase(task);
  if (!batch->second.tasks.empty()) {
    return;
  }
  ++run.pool->changes;
  const Needs& needs = batch->second.shape->needs;
  run.pool->use(worker, worker.cpu_used - needs.cpu);
  worker.release(needs);
  for (const std::string_view lock : needs.locks) {
    run.pool->locks.erase(std::string(lock));
  }
  worker.batches.erase(batch);
}

void State::begin_stopping(Run& run, TaskNumber number) {
  const Task task = task_of(run, number);
  enter_stopping(run, task, task.course.last);
}

void State::enter_stopping(Run& run, const Task& task, const Try& attempt) {
  Shape& shape = shape_of(*run.pool, task.spec);
  ++shape.tasks;
  run.stopping.emplace(task.number, attempt.token);
  occupy(run, task.number, attempt, shape);
}

// The record of the attempt is in the course of the task, or beside it if another one has begun.
void State::end_stopping(const Attempt& attempt, const Moment& moment) {
  Run* const run = find_run(attempt.run);
  if (run == nullptr || run->stopping.erase({attempt.task, attempt.token}) == 0) {
    return;
  }
  Task task = task_of(*run, attempt.task);
  std::string key = task_key(attempt.run, attempt.task, Part::kCourse);
  std::string record;
  if (Try& last = task.course.last; last.token == attempt.token) {
    vacate(*run, attempt.task, last);
    last.stopping = false;
    record = encoded(task.course);
  } else {
    key = try_key(attempt);
    Try other = parsed<Try>(*table_.find(key));
    vacate(*run, attempt.task, other);
    other.stopping = false;
    record = encoded(other);
  }
  release(*run->pool, shape_of(*run->pool, task.spec));
  table_.put(key, record);
  work(*run, moment);
}

// ---- attempts -----------------------------------------------------------------------------------

void State::change(Run& run, const Task& task, const Course& next) {
  Shape& shape = shape_of(*run.pool, task.spec);
  ++shape.tasks;  // it stays while the task is in no place
  leave(run, task);
  enter(run, {task.number, task.spec, next});
  release(*run.pool, shape);
  table_.put(task_key(run.number, task.number, Part::kCourse), encoded(next));
}

void State::lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
                  const Moment& moment) {
  if (const Course before = course_of(run.number, number); !before.last.token.none()) {
    table_.put(try_key({run.number, number, before.last.token}), encoded(before.last));
  }
  const Task task = task_of(run, number);
  charge(run, task.spec, time_of(task.spec), {});
  ++run.record->counts.attempts;
  ++totals_.attempts;
  totals_touched_ = true;
  Course next = task.course;
  next.state = TaskState::kRunning;
  ++next.tries;
  next.changed = run.changed.contains(token) ? next_sequence(run, moment) : token;
  next.until = end_of_patience(task.spec, moment.at);
  next.last = {.token = token,
               .worker = worker.name,
               .lease = worker.record->leases,
               .started_at = moment.at};
  change(run, task, next);
}

// The newest attempt of a task has ended. So has the task, unless it is repeated.
Fate State::settle(Run& run, const Task& task, const Try& result, const Moment& moment,
                   bool is_final) {
  const Settings& settings = run.record->settings;
  const bool is_lost = result.verdict == Verdict::kLost;
  const bool has_failed = is_failure(result.verdict);
  charge(run, task.spec, result.duration, time_of(task.spec));
  Course next = task.course;
  next.last = result;
  next.changed = next_sequence(run, moment);
  next.until = {};
  next.losses += is_lost ? 1 : 0;
  next.failures += has_failed ? 1 : 0;
  run.record->counts.attempts_lost += is_lost ? 1 : 0;
  totals_.attempts_lost += is_lost ? 1 : 0;
  totals_touched_ = true;
  const TaskNumber number = task.number;
  const uint64_t retries = task.spec.retries.value_or(settings.retries);
  const bool runs_again = is_lost ? next.losses < limits::kTaskLossesMax
                                  : has_failed && !is_final && next.failures <= retries;
  if (runs_again && run.record->outcome == RunOutcome::kNone) {
    const Duration pause = MUTANT(task_loses_tasks_of_lost_workers) && is_lost
                               ? Duration::seconds(86'400)
                           : is_lost ? Duration()
                                     : pause_after(next.failures, settings.backoff);
    next.state = pause == Duration() ? TaskState::kWaiting : TaskState::kDelayed;
    next.until = pause == Duration() ? Stamp() : moment.at + pause;
    change(run, task, next);
    if (next.last.stopping) {
      begin_stopping(run, number);
    }
    return Fate::kRepeated;
  }
  next.state = TaskState::kEnded;
  next.flaky = is_success(result.verdict) && next.failures > 0;
  const bool has_run =
      has_failed || (is_success(result.verdict) && result.verdict != Verdict::kSkipped);
  const std::string test = settings.suite.empty() || !has_run
                               ? std::string()
                               : test_key(run.pool->name, settings.suite, task.spec.name);
  const Outcome outcome = {result.duration, has_failed, next.flaky};
  const bool is_good = is_success(result.verdict);
  change(run, task, next);
  if (next.last.stopping) {
    begin_stopping(run, number);
  }
  release_followers(run, number, is_good);
  if (!test.empty()) {
    remember(test, outcome, moment);
  }
  const uint64_t failed = run.record->counts.failed + run.record->counts.lost;
  if (settings.failures_max != 0 && failed >= settings.failures_max) {
    stop(run, RunOutcome::kFailed);
  }
  return Fate::kCounted;
}

void State::end_unrun(Run& run, TaskNumber number, Verdict verdict, const Moment& moment) {
  const Course before = course_of(run.number, number);
  const bool was_running = before.state == TaskState::kRunning;
  if (!was_running && !before.last.token.none()) {
    table_.put(try_key({run.number, number, before.last.token}), encoded(before.last));
  }
  const Task task = task_of(run, number);
  const size_t others = task.spec.after.size() + task.spec.after_success.size();
  steps_left_ -= std::min<uint64_t>(steps_left_, others / kOthersPerStep);
  Course next = task.course;
  next.state = TaskState::kEnded;
  next.changed = next_sequence(run, moment);
  next.until = {};
  next.last = was_running ? next.last : Try();
  next.last.verdict = verdict;
  next.last.stopping = was_running && !MUTANT(task_frees_what_still_runs);
  change(run, task, next);
  if (next.last.stopping) {
    begin_stopping(run, number);
  }
  release_followers(run, number, false);
}

// Puts the task back as if it had not been leased. Returns false if the attempt is not running.
bool State::give_back(const Attempt& attempt, const Moment& moment) {
  Run* const run = find_run(attempt.run);
  if (run == nullptr || !run->running.contains(attempt.task)) {
    return false;
  }
  Course next = course_of(attempt.run, attempt.task);
  if (next.last.token != attempt.token) {
    return false;
  }
  --next.tries;
  next.state = TaskState::kWaiting;
  next.changed = next_sequence(*run, moment);
  next.until = {};
  next.last = {};
  const std::string key = try_key(attempt);
  const Table::Cursor before = table_.before(key);
  std::string old_key;
  std::string old;
  if (before.valid() && before.key().starts_with(task_key(attempt.run, attempt.task, Part::kTry))) {
    old_key = before.key();
    old = before.record();
    next.last = parsed<Try>(old);
  }
  const Task task = task_of(*run, attempt.task);
  charge(*run, task.spec, {}, time_of(task.spec));
  change(*run, task, next);
  if (!old_key.empty()) {
    table_.erase(old_key);
  }
  return true;
}

Fate State::report(const TaskResult& result, const Moment& moment) {
  const Attempt& attempt = result.attempt;
  end_stopping(attempt, moment);
  Run* const run = find_run(attempt.run);
  if (run == nullptr || !has_task(*run, attempt.task)) {
    return Fate::kUnknown;
  }
  const Task task = task_of(*run, attempt.task);
  const bool is_newest = task.course.last.token == attempt.token;
  const std::string key = try_key(attempt);
  const auto older = table_.find(key);
  if (!is_newest && !older.has_value()) {
    return Fate::kUnknown;
  }
  Try now = older.has_value() ? parsed<Try>(*older) : task.course.last;
  const bool is_open = now.verdict == Verdict::kNone || now.verdict == Verdict::kLost;
  const bool counts =
      is_newest && !older.has_value() && is_open && task.course.state != TaskState::kEnded;
  const bool is_loss = result.verdict == Verdict::kLost;
  if ((!is_open && now.verdict != Verdict::kCancelled) ||
      (is_loss && now.verdict == Verdict::kLost)) {
    return Fate::kKnown;
  }
  if (is_loss && !counts) {
    return Fate::kSuperseded;  // a late result is kept; this is none
  }
  now.verdict = result.verdict;
  now.duration = result.duration;
  now.code = result.code;
  now.message = fitting(result.message);
  now.output = fitting(result.output);
  now.output_size = result.output_size;
  if (counts || MUTANT(task_counts_late_results)) {
    now.value = fitting(result.value);
    if (Worker* const worker = find_worker(run->pool->name, now.worker)) {
      ++worker->record->done;
      worker->record->failed += is_failure(result.verdict) ? 1 : 0;
      touch(*worker, *run->pool);
    }
    const Fate fate = settle(*run, task, now, moment, result.is_final);
    work(*run, moment);
    return fate;
  }
  now.superseded = true;
  ++run->record->counts.superseded;
  ++totals_.superseded;
  totals_touched_ = true;
  touch(*run);
  table_.put(key, encoded(now));
  return Fate::kSuperseded;
}

// ---- what a suite knows -------------------------------------------------------------------------

void State::remember(const std::string& key, const Outcome& outcome, const Moment& moment) {
  const auto before = table_.find(key);
  TestRecord test = before.has_value() ? parsed<TestRecord>(*before) : TestRecord();
  if (test.runs == 0) {
    test.expected = outcome.duration;
  } else if (!outcome.has_failed) {
    // No sum of whole durations: the longest ones would overflow.
    test.expected = test.expected + (outcome.duration - test.expected) / (kOldShare + 1);
  }
  ++test.runs;
  test.failures += outcome.has_failed ? 1 : 0;
  test.flakes += outcome.is_flaky ? 1 : 0;
  std::string last(1, outcome.has_failed ? 'F' : outcome.is_flaky ? 'f' : 'p');
  last.append(test.last.substr(0, TestRecord::kResultsMax - 1));
  test.last = last;
  test.at = moment.at;
  const std::string bytes = encoded(test);
  if (!before.has_value()) {
    ++tests_;
    forget_a_test();
  }
  table_.put(key, bytes);
}

// If there are too many tests, compares a few after the last one that was dropped, and drops the
// one that ran longest ago.
void State::forget_a_test() {
  if (tests_ <= limits::kTaskHistoryMax) {
    return;
  }
  std::string oldest;
  Stamp oldest_at = Stamp::never();
  const std::string first(1, static_cast<char>(Kind::kTest));
  Table::Cursor at = table_.at_or_after(std::max(hand_, first));
  for (int looked_at = 0; looked_at < kForgetAmong; ++looked_at, at.next()) {
    if (!at.valid()) {
      at = table_.at_or_after(first);
    }
    if (const Stamp stamp = parsed<TestRecord>(at.record()).at; stamp < oldest_at) {
      oldest_at = stamp;
      oldest = at.key();
    }
  }
  hand_ = at.valid() ? std::string(at.key()) : first;
  totals_touched_ = true;
  table_.erase(oldest);
  --tests_;
}

}  // namespace quorate::service::task
