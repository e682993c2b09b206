// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/tracker.h"

#include <algorithm>

namespace quorate::runner {

std::string batch_id_of(const std::string& attempt) {
  const size_t first = std::min(attempt.find('-'), attempt.size());
  const size_t last = std::min(attempt.rfind('-'), attempt.size());
  return attempt.substr(0, first) + attempt.substr(last);
}

TaskPosition RemoteRunTracker::add_task(const std::vector<std::string>& tests, Duration expected,
                                        std::string file) {
  Task& task = tasks_.emplace_back();
  task.file = tests.empty() ? std::move(file) : "";
  has_unknown_tests_ = has_unknown_tests_ || tests.empty();
  for (const std::string& name : tests) {
    task.tests.push_back(ledger_.add(name));
    records_by_name_.emplace(name, task.tests.back());
  }
  task.expected_duration = expected;
  expected_duration_ = expected_duration_ + expected;
  expected_remaining_ = expected_remaining_ + expected;
  if (expected == Duration()) {
    ++tasks_without_estimate_;
  }
  return static_cast<TaskPosition>(tasks_.size());
}

TaskPosition RemoteRunTracker::add_rerun() {
  tasks_.emplace_back().is_rerun = true;
  return static_cast<TaskPosition>(tasks_.size());
}

void RemoteRunTracker::add_result(const std::string& name, AttemptReport report) {
  ledger_.record_attempt(ledger_.add(name), {std::move(report), 0, Instant()}, false);
}

void RemoteRunTracker::record_not_run(const std::vector<std::string>& unsubmitted_files) {
  for (const Task& task : tasks_) {
    if (!task.file.empty()) {
      (void)find_or_add_record(task.file);
    }
  }
  for (const std::string& file : unsubmitted_files) {
    (void)find_or_add_record(file);
  }
}

void RemoteRunTracker::record_progress(const std::vector<TaskUpdate>& updates, Instant now) {
  // A short task may finish before we see it start, so its start time must be estimated. The tasks
  // of a batch run sequentially, so the batch began no later than `now` minus the sum of their
  // durations. Compute that sum for each batch.
  std::map<std::string, Duration> durations;
  for (const TaskUpdate& each : updates) {
    if (each.state == TaskUpdate::State::kEnded && each.report) {
      Duration& total_duration = durations[batch_id_of(each.attempt_id)];
      total_duration = total_duration + each.report->duration;
    }
  }
  for (const TaskUpdate& each : updates) {
    if (each.task == 0 || each.task > tasks_.size() || tasks_[each.task - 1].has_ended) {
      continue;
    }
    Task& task = tasks_[each.task - 1];
    if (each.state != TaskUpdate::State::kWaiting && !each.attempt_id.empty()) {
      attach_to_batch(task, each, now - durations[batch_id_of(each.attempt_id)]);
    }
    if (each.state == TaskUpdate::State::kEnded) {
      finish_task(task, each, now);
    }
    if (each.state != TaskUpdate::State::kRunning) {
      detach_from_batch(task, each.task);
    }
  }
}

void RemoteRunTracker::attach_to_batch(Task& task, const TaskUpdate& update, Instant at) {
  const std::string batch_id = batch_id_of(update.attempt_id);
  if (task.batch_id == batch_id) {
    return;
  }
  detach_from_batch(task, update.task);
  const auto [found, is_new] = batches_.try_emplace(batch_id);
  if (is_new) {
    found->second = {update.worker, find_free_slot(update.worker), at, {}};
  }
  found->second.tasks.insert(update.task);
  task.batch_id = batch_id;
}

void RemoteRunTracker::detach_from_batch(Task& task, TaskPosition position) {
  const auto found = batches_.find(std::exchange(task.batch_id, {}));
  if (found != batches_.end()) {
    if (!task.has_ended) {
      ++reassigned_counts_[found->second.worker];
    }
    found->second.tasks.erase(position);
    if (found->second.tasks.empty()) {
      batches_.erase(found);
    }
  }
}

uint32_t RemoteRunTracker::find_free_slot(const std::string& worker) const {
  std::vector<bool> used_slots(batches_.size() + 1);
  for (const auto& [batch_id, batch] : batches_) {
    if (batch.worker == worker && !batch.tasks.empty() && batch.slot < used_slots.size()) {
      used_slots[batch.slot] = true;
    }
  }
  return static_cast<uint32_t>(std::find(used_slots.begin(), used_slots.end(), false) -
                               used_slots.begin());
}

RecordId RemoteRunTracker::find_or_add_record(const std::string& name) {
  const auto [record_it, is_new] = records_by_name_.try_emplace(name, 0);
  if (is_new) {
    record_it->second = ledger_.add(name);
  }
  return record_it->second;
}

void RemoteRunTracker::finish_task(Task& task, const TaskUpdate& update, Instant now) {
  task.has_ended = true;
  ++ended_count_;
  expected_remaining_ = expected_remaining_ - task.expected_duration;
  const auto found = batches_.find(task.batch_id);
  WorkerBatch batch =
      found == batches_.end() ? WorkerBatch{update.worker, 0, now, {}} : found->second;
  if (task.is_rerun) {
    end_rerun(update);
    return;
  }
  const bool has_passed = update.report && !is_failure(update.report->outcome);
  if (!update.records.empty() || (update.has_records && has_passed)) {
    task.file.clear();
    record_results(task, update, batch);
    return;
  }
  if (!update.report) {
    return;
  }
  if (found != batches_.end()) {
    found->second.test_started_at = batch.test_started_at + update.report->duration;
  }
  task.file.clear();
  // The worker reported no individual tests, so record the result under the task's name.
  if (task.tests.empty()) {
    task.tests.push_back(find_or_add_record(update.name));
  }
  for (const RecordId test : task.tests) {
    for (Attempt failure : update.failures) {
      failure.started_at = batch.test_started_at + (failure.started_at - Instant());
      ledger_.record_attempt(test, std::move(failure));
    }
    ledger_.record_attempt(
        test, {*update.report, batch.slot, batch.test_started_at, update.worker, update.attempt_id},
        false);
  }
}

void RemoteRunTracker::end_rerun(const TaskUpdate& update) {
  if (!update.report || !is_failure(update.report->outcome)) {
    return;
  }
  const auto failed = std::ranges::find_if(
      update.records, [](const TestResultRecord& record) { return record.has_failed(); });
  AttemptReport report = *update.report;
  if (failed != update.records.end()) {
    report.output = failed->report().output;
  } else if (update.has_records) {
    report.output = "";
  }
  ledger_.record_attempt(ledger_.add(update.name + " (repeated)"),
                         {std::move(report), 0, Instant(), update.worker, update.attempt_id},
                         false);
}

// Returns the id of the client's test for each result (`records`) that a worker has reported. A
// parametrized pytest test can have different names on the client and the worker, as in
// "test_a[12:00:01]" and "test_a[12:00:05]". An unknown name is therefore matched to the next test
// that has the same function name and no result yet.
std::vector<RecordId> RemoteRunTracker::match_records(
    const Task& task, const std::vector<TestResultRecord>& records) {
  const auto function_of = [](const std::string& name) { return name.substr(0, name.find('[')); };
  std::set<std::string_view> reported;
  for (const TestResultRecord& record : records) {
    reported.insert(record.name);
  }
  std::multimap<std::string, RecordId> missing;
  for (const RecordId test : task.tests) {
    const std::string& name = ledger_.records()[test].name;
    if (!reported.contains(name)) {
      missing.emplace(function_of(name), test);
    }
  }
  std::vector<RecordId> tests;
  for (const TestResultRecord& record : records) {
    const auto [first, end] = missing.equal_range(function_of(record.name));
    const bool is_renamed = first != end && !records_by_name_.contains(record.name);
    tests.push_back(is_renamed ? first->second : find_or_add_record(record.name));
    if (is_renamed) {
      missing.erase(first);
    }
  }
  return tests;
}

// Records the result of each test of a task that ran several tests. The worker reports start times
// relative to the start of the task; this function converts them to the client's clock.
void RemoteRunTracker::record_results(const Task& task, const TaskUpdate& update,
                                      const WorkerBatch& batch) {
  const std::vector<RecordId> tests = match_records(task, update.records);
  for (size_t number = 0; number < tests.size(); ++number) {
    const TestResultRecord& record = update.records[number];
    const RecordId test = tests[number];
    if (ledger_.records()[test].is_done || !record.is_done) {
      continue;
    }
    for (size_t at = 0; at < record.attempts.size(); ++at) {
      Attempt attempt = record.attempts[at];
      attempt.started_at = batch.test_started_at + (attempt.started_at - Instant());
      attempt.slot += batch.slot;
      attempt.worker = update.worker;
      attempt.attempt_id = update.attempt_id;
      ledger_.record_attempt(test, std::move(attempt), at + 1 < record.attempts.size());
    }
  }
  // The cluster limits the size of a task's result, so the worker may have dropped the failed tests
  // from its list. In that case, record a failure for the task itself, so that the run cannot pass.
  if (update.report && is_failure(update.report->outcome) &&
      std::ranges::none_of(
          tests, [this](RecordId test) { return ledger_.records()[test].has_failed(); })) {
    add_result(update.name + " (task)", *update.report);
  }
  for (const RecordId test : task.tests) {
    if (!ledger_.records()[test].is_done) {
      AttemptReport report;
      report.outcome = Outcome::kFailed;
      report.message = "the worker reported no result for this test";
      // If the worker has a result for the test's whole file, use that as the explanation. For
      // example, pytest.importorskip() skips the file if the worker lacks a package.
      for (const TestResultRecord& file : update.records) {
        if (file.is_done && ledger_.records()[test].name.starts_with(file.name + "::")) {
          report.message =
              "pytest on the worker could not collect this test's file: " + file.report().message;
        }
      }
      ledger_.record_attempt(
          test, {report, batch.slot, batch.test_started_at, update.worker, update.attempt_id},
          false);
    }
  }
}

std::vector<std::pair<std::string, size_t>> RemoteRunTracker::update_workers(
    std::vector<WorkerState> workers, Instant now) {
  std::map<std::string, size_t> task_count_by_worker = std::exchange(reassigned_counts_, {});
  for (const auto& [batch_id, batch] : batches_) {
    task_count_by_worker[batch.worker] += batch.tasks.size();
  }
  std::vector<std::pair<std::string, size_t>> lost;
  for (WorkerState& known_worker : workers_) {
    const bool is_listed = std::ranges::any_of(workers, [&known_worker](const WorkerState& each) {
      return each.name == known_worker.name;
    });
    // A worker that has disappeared is shown as lost if it was running some of our tests. Otherwise
    // it is simply dropped from the list.
    if (is_listed || (!known_worker.is_lost && !task_count_by_worker.contains(known_worker.name))) {
      continue;
    }
    if (!known_worker.is_lost) {
      lost.emplace_back(known_worker.name, task_count_by_worker[known_worker.name]);
      known_worker.is_lost = true;
      known_worker.lost_at = now;
    }
    known_worker.slots = known_worker.busy_slots = 0;
    workers.push_back(known_worker);
  }
  std::sort(workers.begin(), workers.end(),
            [](const WorkerState& a, const WorkerState& b) { return a.name < b.name; });
  workers_ = std::move(workers);
  return lost;
}

uint32_t RemoteRunTracker::slots() const {
  uint32_t slots = 0;
  for (const WorkerState& worker : workers_) {
    slots += worker.slots;
  }
  return slots;
}

// The tasks of a batch run one after another, so only its first unfinished task is listed.
std::vector<RunningTest> RemoteRunTracker::running() const {
  std::vector<RunningTest> all;
  for (const auto& [batch_id, batch] : batches_) {
    const Task& task = tasks_[*batch.tasks.begin() - 1];
    const std::string& name =
        task.tests.empty() ? task.file : ledger_.records()[task.tests.front()].name;
    if (!name.empty()) {
      all.push_back({name, batch.slot, batch.test_started_at, batch.worker});
    }
  }
  return all;
}

Duration RemoteRunTracker::expected_duration() const {
  if (tasks_without_estimate_ * 2 > tasks_.size()) {
    return Duration();
  }
  return expected_duration_;
}

Duration RemoteRunTracker::expected_remaining(Instant now) const {
  Duration remaining = expected_remaining_;
  for (const auto& [batch_id, batch] : batches_) {
    const Duration expected = tasks_[*batch.tasks.begin() - 1].expected_duration;
    remaining = remaining - std::clamp(now - batch.test_started_at, Duration(), expected);
  }
  return std::max(remaining, Duration());
}

}  // namespace quorate::runner
