// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/run.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::runner {
namespace {

constexpr int kKillSignal = 9;

bool exited_cleanly(const ProcessExit& process_exit) {
  return process_exit.exit_code == 0 && process_exit.signal == 0 && !process_exit.timed_out;
}

}  // namespace

LocalRun::LocalRun(RunOptions options, ResourcePool resources)
    : options_(std::move(options)),
      scheduler_(options_.slots, std::move(resources), options_.family_splitting),
      ledger_(options_.retries, options_.keeps_output) {}

void LocalRun::add_program(const std::string& family, LaunchSpec program) {
  programs_.emplace(family, std::move(program));
}

void LocalRun::add_test(TestSpec test) {
  if (!scheduler_.can_ever_satisfy(test.resource_groups)) {
    test.unrunnable_reason = "the host does not have enough resources for RESOURCE_GROUPS";
    test.resource_groups.clear();
  }
  if (!test.unrunnable_reason.empty()) {
    test.family.clear();  // a test that cannot run must not share a process with others
  }
  TestState entry;
  if (test.command.adapter.empty()) {
    entry.record = ledger_.add(test.name);
  } else {
    entry.shard.file = test.name;
    has_suites_ = has_unknown_test_count_ = true;
    ++file_count_;
  }
  entry.test = std::move(test);
  schedule_test(std::move(entry));
}

void LocalRun::add_file(FileShard shard) {
  TestState entry;
  entry.test.expected_duration = shard.expected_duration;
  entry.test.locks = shard.locks;
  planned_pytest_tests_ += shard.test_count;
  has_unknown_test_count_ = has_unknown_test_count_ || shard.test_count == 0;
  entry.shard = std::move(shard);
  schedule_test(std::move(entry));
  ++file_count_;
}

void LocalRun::rerun_tests(const std::vector<std::string>& names) {
  std::map<TestId, std::vector<std::string>> names_by_entry;
  for (const std::string& name : names) {
    if (const auto found = entry_by_test_name_.find(name); found != entry_by_test_name_.end()) {
      names_by_entry[found->second].push_back(name);
    }
  }
  for (auto& [id, tests] : names_by_entry) {
    rerun_file_tests(id, std::move(tests), false);
  }
}

void LocalRun::add_result(const std::string& name, AttemptReport report) {
  const auto [record_it, is_new] = pytest_records_.try_emplace(name, 0);
  // Record each name only once, because every pytest process reports the same collection errors.
  if (is_new) {
    record_it->second = ledger_.add(name);
    ledger_.record_attempt(record_it->second, {std::move(report), 0, Instant()}, false);
  }
}

void LocalRun::schedule_test(TestState entry) {
  const Duration expected = entry.test.expected_duration;
  expected_duration_ = expected_duration_ + expected;
  if (expected == Duration() && !entry.is_rerun) {
    ++tests_without_estimate_;
  }
  scheduler_.add(entry.test);
  tests_.push_back(std::move(entry));
}

Status LocalRun::begin() {
  if (const auto cyclic_test = scheduler_.find_cycle()) {
    return Status(Code::kInvalidArgument, "the tests have a dependency cycle, which blocks " +
                                              tests_[*cyclic_test].test.name);
  }
  for (const TestState& entry : tests_) {
    for (const auto* dependencies : {&entry.test.run_after, &entry.test.prerequisites}) {
      for (const TestId dependency : *dependencies) {
        ++tests_[dependency].pending_dependents;
      }
    }
  }
  return Status::success();
}

std::optional<TestProcessSpec> LocalRun::next_process() {
  while (!is_stopped_) {
    std::optional<TestProcessSpec> next = scheduler_.next_process();
    if (!next) {
      return std::nullopt;
    }
    const TestSpec& first = tests_[next->tests.front()].test;
    if (!first.unrunnable_reason.empty()) {
      AttemptReport report = failure_report(first.unrunnable_reason);
      report.outcome = first.is_disabled ? Outcome::kSkipped : Outcome::kFailed;
      finish_without_running(next->tests.front(), std::move(report));
      continue;
    }
    ProcessState state = make_process_state(std::move(*next));
    return processes_.emplace(state.process.id, std::move(state)).first->second.process;
  }
  return std::nullopt;
}

uint32_t LocalRun::find_free_slot() const {
  std::vector<bool> used_slots(options_.slots + processes_.size() + 1);
  for (const auto& [id, state] : processes_) {
    if (state.holds_slot) {
      used_slots[state.process.slot] = true;
    }
  }
  return static_cast<uint32_t>(std::find(used_slots.begin(), used_slots.end(), false) -
                               used_slots.begin());
}

// Fills in the fields that the ProcessPool needs to start a process: its ID, slot, kind and
// command. The scheduler has set only the tests and the resources in `spec`.
LocalRun::ProcessState LocalRun::make_process_state(TestProcessSpec spec) {
  ProcessState state;
  state.process = std::move(spec);
  TestProcessSpec& process = state.process;
  process.id = ++last_process_id_;
  process.slot = find_free_slot();
  TestState& first = tests_[process.tests.front()];
  const bool has_single_test = process.tests.size() == 1;
  if (!first.test.command.adapter.empty()) {
    process.kind = ProcessKind::kSuite;
    process.command = first.test.command;
    process.file = first.test.name;
    process.folder = process.host_folder = process.command.folder;
  } else if (!first.shard.file.empty()) {
    process.kind = ProcessKind::kPytest;
    process.command = options_.pytest_command;
    process.file = first.shard.file;
    process.names = first.shard.names;
    process.excludes_names = first.shard.excludes_names;
  } else if (has_single_test && !first.test.command.argv.empty()) {
    process.command = first.test.command;
  } else {
    process.kind = ProcessKind::kGtest;
    process.command = programs_.at(first.test.family);
  }
  for (const TestId test : process.tests) {
    TestState& entry = tests_[test];
    entry.process_id = process.id;
    state.expected_duration = state.expected_duration + entry.test.expected_duration;
    process.keeps_descendants = process.keeps_descendants || entry.pending_dependents > 0;
    if (entry.shard.file.empty()) {
      process.names.push_back(entry.test.case_name);
      state.records.push_back(entry.record);
      state.records_by_name.emplace(entry.test.case_name, entry.record);
    }
  }
  if (!process.resources.empty()) {
    const std::vector<std::string> lines = resource_environment(process.resources);
    process.command.environment.append_range(lines);
  }
  return state;
}

void LocalRun::handle(const ProcessEvent& event) {
  const auto found = processes_.find(event.process_id);
  if (found == processes_.end()) {
    return;
  }
  ProcessState& state = found->second;
  switch (event.type) {
    case ProcessEvent::Type::kProcessStarted: state.started_at = event.at; return;
    case ProcessEvent::Type::kTestsCollected: register_collected_tests(state, event.names); return;
    case ProcessEvent::Type::kTestStarted:
      register_collected_tests(state, {event.name});
      state.current_record = state.records_by_name.find(event.name)->second;
      state.current_started_at = event.at;
      return;
    case ProcessEvent::Type::kResult: handle_result(state, event); return;
    case ProcessEvent::Type::kReadyForFile:
      scheduler_.release_slots(state.process.tests.front());
      state.holds_slot = false;
      return;
    case ProcessEvent::Type::kFileNotStarted:
      for (const TestId test : state.process.tests) {
        scheduler_.requeue(test, false);
      }
      processes_.erase(found);
      return;
    case ProcessEvent::Type::kFilesFound:
    case ProcessEvent::Type::kSessionLog: return;
    case ProcessEvent::Type::kFileComplete:
    case ProcessEvent::Type::kProcessExited: break;
  }
  ProcessState ended = std::move(state);
  // If the process could not be started, there was no kProcessStarted event to set this time.
  if (ended.started_at == Instant()) {
    ended.started_at = event.at;
  }
  processes_.erase(found);
  switch (ended.process.kind) {
    case ProcessKind::kCommand: on_command_exit(ended, event); break;
    case ProcessKind::kGtest: on_gtest_exit(ended, event); break;
    case ProcessKind::kPytest: on_file_end(ended, event); break;
    case ProcessKind::kSuite: on_suite_exit(ended, event); break;
  }
  stop_if_failure_limit_reached();
}

void LocalRun::stop_if_failure_limit_reached() {
  is_stopped_ =
      is_stopped_ || (options_.failures_max > 0 && ledger_.failures() >= options_.failures_max);
}

// Registers the tests `names`, which the pytest process `state` has found by importing a file. Each
// new test gets a record for its results in ledger_. If the file runs again after a crash, its
// tests keep their existing records.
void LocalRun::register_collected_tests(ProcessState& state,
                                        const std::vector<std::string>& names) {
  for (const std::string& name : names) {
    if (state.records_by_name.contains(name)) {
      continue;
    }
    const auto [record_it, is_new] = pytest_records_.try_emplace(name, 0);
    if (is_new) {
      record_it->second = ledger_.add(name);
    }
    state.records_by_name.emplace(name, record_it->second);
    state.records.push_back(record_it->second);
  }
}

// Handles the result of one test. A pytest result is final immediately. If the test is a whole
// program or a GoogleTest case, the result is held until the process exits, because the exit code
// may contradict it.
void LocalRun::handle_result(ProcessState& state, const ProcessEvent& event) {
  if (state.process.kind == ProcessKind::kSuite) {
    handle_suite_result(state, event.name, event);
    return;
  }
  register_collected_tests(state, {event.name});
  const RecordId record_id = state.records_by_name.find(event.name)->second;
  if (!state.reports.emplace(record_id, event.report).second) {
    return;
  }
  if (state.current_record == record_id) {
    state.current_record = std::nullopt;
  }
  if (state.process.kind == ProcessKind::kPytest) {
    record_pytest_attempt(state, record_id, event.report, event.at);
    stop_if_failure_limit_reached();
  }
}

void LocalRun::on_command_exit(const ProcessState& state, const ProcessEvent& event) {
  const auto report = state.reports.find(state.records.front());
  record_test_attempt(state, state.process.tests.front(),
                      report == state.reports.end() ? crash_report(event.report, event.process_exit,
                                                                   event.at - state.started_at)
                                                    : report->second,
                      event.at);
}

void LocalRun::on_gtest_exit(const ProcessState& state, const ProcessEvent& event) {
  const bool all_reported = state.reports.size() == state.records.size();
  const bool any_failed = std::ranges::any_of(
      state.reports, [](const auto& each) { return is_failure(each.second.outcome); });
  // True if all tests passed but the process failed, for example in a leak check at exit. If the
  // process had several tests, each of them runs again alone to find the culprit.
  const bool exit_contradicts_results =
      all_reported && !any_failed && !exited_cleanly(event.process_exit);
  for (size_t at = 0; at < state.process.tests.size(); ++at) {
    const TestId test = state.process.tests[at];
    const auto found = state.reports.find(state.records[at]);
    if (found == state.reports.end()) {
      continue;
    }
    AttemptReport report = found->second;
    const bool runs_alone_in_ctest = !tests_[test].test.command.argv.empty();
    if ((exit_contradicts_results && state.process.tests.size() > 1) ||
        (runs_alone_in_ctest && is_failure(report.outcome))) {
      scheduler_.requeue(test, true);
      continue;
    }
    if (exit_contradicts_results) {
      report = failure_report("the test passed, but its process ended with " +
                              describe(event.process_exit));
      report.output = event.report.output;
    }
    record_test_attempt(state, test, std::move(report), event.at);
  }
  if (!all_reported) {
    handle_gtest_crash(state, event);
  }
}

// Handles the tests that have no result because their GoogleTest process exited early. The crash is
// blamed on the test that was running, or on the next test if none was running. That test fails,
// unless should_rerun() grants it a rerun in its own process. The others are rescheduled.
void LocalRun::handle_gtest_crash(const ProcessState& state, const ProcessEvent& event) {
  std::optional<RecordId> blamed_record = state.current_record;
  for (size_t at = 0; at < state.process.tests.size(); ++at) {
    const TestId test = state.process.tests[at];
    const RecordId record_id = state.records[at];
    if (state.reports.contains(record_id)) {
      continue;
    }
    blamed_record = blamed_record.value_or(record_id);
    if (blamed_record != record_id || is_interrupted_) {
      scheduler_.requeue(test, false);
    } else if (should_rerun(state, test, event)) {
      scheduler_.requeue(test, true);
    } else if (state.current_record == record_id) {
      record_test_attempt(
          state, test,
          crash_report(event.report, event.process_exit, event.at - state.current_started_at),
          event.at);
    } else {
      AttemptReport report =
          crash_report(event.report, event.process_exit, event.at - state.started_at);
      report.message =
          "the program did not run the test; it ended with " + describe(event.process_exit);
      record_test_attempt(state, test, std::move(report), event.at);
    }
  }
}

// Returns true if the test should run again because the crash may not be its fault. The cases are:
// - The test got SIGKILL for the first time. The signal may have come from the OOM killer.
// - The test shared its process with others, and had not started yet.
// - The test comes from CTest, which gives each test its own process, but here it shared a process.
//   Another test may have caused the crash. A timeout does not count as a crash in this case.
bool LocalRun::should_rerun(const ProcessState& state, TestId id, const ProcessEvent& event) {
  TestState& entry = tests_[id];
  if (event.process_exit.signal == kKillSignal && !event.process_exit.timed_out &&
      !entry.was_killed) {
    entry.was_killed = true;
    return true;
  }
  const bool was_running = state.current_record == entry.record;
  const bool runs_alone_in_ctest =
      !entry.test.command.argv.empty() && !event.process_exit.timed_out;
  return state.process.tests.size() > 1 && (!was_running || runs_alone_in_ctest);
}

void LocalRun::on_file_end(ProcessState& state, const ProcessEvent& event) {
  const TestId test = state.process.tests.front();
  if (event.type == ProcessEvent::Type::kProcessExited) {
    handle_pytest_crash(state, event);
  } else if (!is_stopped_) {
    // The run was not stopped, so every test of the file should have a result. Fail those without.
    for (const RecordId record_id : state.records) {
      if (!state.reports.contains(record_id)) {
        record_pytest_attempt(
            state, record_id,
            failure_report("pytest finished the file without a result for this test"), event.at);
      }
    }
  }
  if (tests_[test].is_rerun && !is_stopped_) {
    finalize_missing_tests(state, event.at);
  }
  if (!tests_[test].is_rerun) {
    ++files_done_;
  }
  tests_[test].is_finished = !is_interrupted_ || !state.records.empty();
  finish(test, true);
}

// Handles tests that were scheduled for a rerun but do not exist in the new pytest process. This
// happens if a test's name contains a random value or a timestamp. Such a test keeps the result of
// its earlier attempt, or fails if there was none.
void LocalRun::finalize_missing_tests(const ProcessState& state, Instant now) {
  for (const std::string& name : state.process.names) {
    const RecordId record_id = pytest_records_.find(name)->second;
    const TestResultRecord& record = ledger_.records()[record_id];
    if (state.records_by_name.contains(name) || record.is_done) {
      continue;
    }
    AttemptReport report =
        record.attempts.empty() ? failure_report("") : record.attempts.back().report;
    if (!report.message.empty()) {
      report.message += "; ";
    }
    report.message +=
        "the test could not run again, because the new pytest process found no test with this name";
    ledger_.record_attempt(record_id, {std::move(report), state.process.slot, now}, false);
  }
}

// Handles the death of a pytest process. The test that was running is blamed, and the file's
// remaining tests are scheduled for a new process.
void LocalRun::handle_pytest_crash(ProcessState& state, const ProcessEvent& event) {
  if (is_interrupted_) {
    return;
  }
  // pytest died while importing the file, so the failure is recorded under the file's name.
  if (state.records.empty()) {
    register_collected_tests(state, {state.process.file});
    state.current_record = state.records.front();
    state.current_started_at = state.started_at;
  }
  std::vector<std::string> remaining;
  for (const RecordId record_id : state.records) {
    const std::string& name = ledger_.records()[record_id].name;
    if (state.reports.contains(record_id)) {
      continue;
    }
    if (state.current_record != record_id) {
      remaining.push_back(name);
    } else if (should_rerun(state, state.process.tests.front(), event)) {
      rerun_file_tests(state.process.tests.front(), {name}, true);
    } else {
      record_pytest_attempt(
          state, record_id,
          crash_report(event.report, event.process_exit, event.at - state.current_started_at),
          event.at);
    }
  }
  if (!remaining.empty()) {
    rerun_file_tests(state.process.tests.front(), std::move(remaining), false);
  }
}

void LocalRun::rerun_file_tests(TestId test, std::vector<std::string> names, bool was_killed) {
  TestState entry;
  entry.shard.file = tests_[test].shard.file;
  entry.shard.names = std::move(names);
  entry.shard.locks = tests_[test].shard.locks;
  entry.test.locks = entry.shard.locks;
  entry.is_rerun = true;
  entry.was_killed = was_killed;
  schedule_test(std::move(entry));
}

void LocalRun::handle_suite_result(ProcessState& state, const std::string& name,
                                   const ProcessEvent& event) {
  if (is_failure(event.report.outcome) && is_interrupted_) {
    return;
  }
  state.has_failure = state.has_failure || is_failure(event.report.outcome);
  const Instant started = std::max(state.started_at, event.at - event.report.duration);
  state.results.emplace_back(name, Attempt{event.report, state.process.slot, started});
  // A failed suite is retried as a whole, so its results are normally held until it exits. If it
  // has no retries left, they are final and can be shown immediately.
  if (tests_[state.process.tests.front()].retries == options_.retries) {
    record_suite_results(state);
    stop_if_failure_limit_reached();
  }
}

void LocalRun::record_suite_results(ProcessState& state) {
  auto& earlier_failures = tests_[state.process.tests.front()].earlier_failures;
  for (auto& [name, attempt] : std::exchange(state.results, {})) {
    const auto earlier_failure = earlier_failures.extract(name);
    ledger_.record_attempt(earlier_failure ? earlier_failure.mapped() : ledger_.add(name),
                           std::move(attempt), false);
  }
}

// Handles the exit of a command that runs many tests (a suite). An unsuccessful exit, such as a
// crash or a timeout, is recorded as an extra result under the suite's name. The exception is an
// ordinary failure (Outcome::kFailed) that a failed test already explains.
void LocalRun::on_suite_exit(ProcessState& state, const ProcessEvent& event) {
  const TestId test = state.process.tests.front();
  TestState& entry = tests_[test];
  const Outcome outcome = event.report.outcome;
  if (outcome != Outcome::kPassed && (outcome != Outcome::kFailed || !state.has_failure)) {
    handle_suite_result(state, state.process.file, event);
  }
  if (state.has_failure && entry.retries < options_.retries && !is_stopped_) {
    ++entry.retries;
    for (auto& [name, attempt] : state.results) {
      if (is_failure(attempt.report.outcome)) {
        const auto [record_it, is_new] = entry.earlier_failures.try_emplace(name, 0);
        if (is_new) {
          record_it->second = ledger_.add(name);
        }
        ledger_.record_attempt(record_it->second, std::move(attempt));
      }
    }
    scheduler_.requeue(test, true);
    return;
  }
  record_suite_results(state);
  // A name that failed in an earlier attempt may have got no result in the last retry. If it is a
  // single test, it stays failed. Packages, files and suites get a result only when they fail, so
  // they count as passed if the last retry had no failures.
  for (const auto& [name, record_id] : std::exchange(entry.earlier_failures, {})) {
    const bool is_group = name == state.process.file || !name.contains("::");
    const bool has_passed = is_group && !state.has_failure && !is_interrupted_;
    AttemptReport report =
        has_passed ? AttemptReport() : ledger_.records()[record_id].attempts.back().report;
    ledger_.record_attempt(record_id, {std::move(report), state.process.slot, event.at}, false);
  }
  ++files_done_;
  entry.is_finished = !is_interrupted_;
  finish(test, true);
}

void LocalRun::record_test_attempt(const ProcessState& state, TestId id, AttemptReport report,
                                   Instant now) {
  const bool failed = is_failure(report.outcome);
  if (failed && is_interrupted_) {
    scheduler_.requeue(id, true);
    return;
  }
  const Instant started = now - report.duration;
  if (ledger_.record_attempt(tests_[id].record, {std::move(report), state.process.slot, started})) {
    finish(id, !failed);
  } else {
    scheduler_.requeue(id, true);
  }
}

void LocalRun::record_pytest_attempt(const ProcessState& state, RecordId record_id,
                                     AttemptReport report, Instant now) {
  const bool failed = is_failure(report.outcome);
  // This pytest result may be for a name that already has a final result, for example if several
  // processes have failed to import the same file. The new result then counts only if it is a
  // failure and the earlier one was not.
  const TestResultRecord& record = ledger_.records()[record_id];
  const bool was_done = record.is_done;
  entry_by_test_name_[record.name] = state.process.tests.front();
  if ((failed && is_interrupted_) || (was_done && (!failed || record.has_failed()))) {
    return;
  }
  // An import failure is not retried: the file's tests are unknown, so a retry could not name them.
  const bool may_retry = !was_done && record.name != state.process.file;
  const Instant started = now - report.duration;
  if (!ledger_.record_attempt(record_id, {std::move(report), state.process.slot, started},
                              may_retry)) {
    rerun_file_tests(state.process.tests.front(), {ledger_.records()[record_id].name}, false);
  }
}

void LocalRun::finish_without_running(TestId id, AttemptReport report) {
  const bool failed = is_failure(report.outcome);
  ledger_.record_attempt(tests_[id].record, {std::move(report), 0, Instant()}, false);
  finish(id, !failed);
}

void LocalRun::finish(TestId id, bool succeeded) {
  scheduler_.finish(id, succeeded);
  const TestSpec& ended = tests_[id].test;
  // A test that others depend on may have left processes running, such as a fixture's server. Once
  // its last dependent test has finished, those processes may be killed.
  for (const auto* dependencies : {&ended.run_after, &ended.prerequisites}) {
    for (const TestId dependency : *dependencies) {
      if (--tests_[dependency].pending_dependents == 0 && tests_[dependency].process_id != 0) {
        released_processes_.push_back(tests_[dependency].process_id);
      }
    }
  }
  while (const auto blocked = scheduler_.pop_blocked()) {
    finish_without_running(*blocked,
                           failure_report("this test needs a fixture whose setup test has failed"));
  }
}

size_t LocalRun::planned_tests() const {
  const size_t known_count = ledger_.records().size();
  if (file_count_ == 0) {
    return known_count;
  }
  if (has_unknown_test_count_) {
    return 0;
  }
  return std::max(known_count, planned_pytest_tests_);
}

void LocalRun::record_not_run() {
  for (const TestState& entry : tests_) {
    if (entry.shard.file.empty() || entry.is_finished) {
      continue;
    }
    const bool is_whole_file = entry.shard.names.empty() || entry.shard.excludes_names;
    for (const std::string& name :
         is_whole_file ? std::vector<std::string>{entry.shard.file} : entry.shard.names) {
      if (pytest_records_.try_emplace(name, 0).second) {
        pytest_records_[name] = ledger_.add(name);
      }
    }
  }
}

Duration LocalRun::expected_duration() const {
  if (tests_without_estimate_ * 2 > tests_.size()) {
    return Duration();
  }
  return expected_duration_;
}

Duration LocalRun::expected_remaining(Instant now) const {
  Duration remaining = scheduler_.expected_remaining();
  for (const auto& [id, state] : processes_) {
    Duration elapsed;
    if (state.started_at != Instant()) {
      elapsed = now - state.started_at;
    }
    remaining = remaining + std::max(Duration(), state.expected_duration - elapsed);
  }
  return remaining;
}

std::vector<RunningTest> LocalRun::running() const {
  std::vector<RunningTest> all;
  for (const auto& [id, state] : processes_) {
    if (state.current_record) {
      all.push_back({ledger_.records()[*state.current_record].name, state.process.slot,
                     state.current_started_at});
    } else if (state.started_at != Instant()) {
      all.push_back({state.process.file.empty() ? ledger_.records()[state.records.front()].name
                                                : state.process.file,
                     state.process.slot, state.started_at});
    }
  }
  std::sort(all.begin(), all.end(),
            [](const RunningTest& a, const RunningTest& b) { return a.slot < b.slot; });
  return all;
}

}  // namespace quorate::runner
