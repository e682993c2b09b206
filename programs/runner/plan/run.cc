// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/run.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::runner {
namespace {

constexpr int kKillSignal = 9;

bool ended_well(const ProcessExit& ending) {
  return ending.exit_code == 0 && ending.signal == 0 && !ending.timed_out;
}

}  // namespace

LocalRun::LocalRun(RunOptions options, ResourcePool resources)
    : options_(std::move(options)),
      schedule_(options_.slots, std::move(resources), options_.families),
      ledger_(options_.retries, options_.keeps_output) {}

void LocalRun::add_program(const std::string& family, LaunchSpec program) {
  programs_.emplace(family, std::move(program));
}

void LocalRun::add_test(TestSpec test) {
  if (!schedule_.can_hold(test.groups)) {
    test.refusal = "the machine does not have enough resources for RESOURCE_GROUPS";
    test.groups.clear();
  }
  if (!test.refusal.empty()) {
    test.family.clear();  // a test that cannot run must not share a process with others
  }
  TestState entry;
  if (test.command.adapter.empty()) {
    entry.record = ledger_.add(test.name);
  } else {
    entry.part.file = test.name;
    has_suites_ = has_new_files_ = true;
    ++files_;
  }
  entry.test = std::move(test);
  add_planned(std::move(entry));
}

void LocalRun::add_file(FileShard part) {
  TestState entry;
  entry.test.expected = part.expected;
  entry.test.locks = part.locks;
  planned_in_files_ += part.tests;
  has_new_files_ = has_new_files_ || part.tests == 0;
  entry.part = std::move(part);
  add_planned(std::move(entry));
  ++files_;
}

void LocalRun::repeat_tests(const std::vector<std::string>& names) {
  std::map<TestId, std::vector<std::string>> by_test;
  for (const std::string& name : names) {
    if (const auto found = ran_in_.find(name); found != ran_in_.end()) {
      by_test[found->second].push_back(name);
    }
  }
  for (auto& [id, tests] : by_test) {
    repeat_in_file(id, std::move(tests), false);
  }
}

void LocalRun::add_result(const std::string& name, AttemptReport report) {
  const auto [known, is_new] = in_files_.try_emplace(name, 0);
  // Record each name only once, because every pytest process reports the same collection errors.
  if (is_new) {
    known->second = ledger_.add(name);
    ledger_.close(known->second, {std::move(report), 0, Instant()}, false);
  }
}

void LocalRun::add_planned(TestState entry) {
  const Duration expected = entry.test.expected;
  expected_ = expected_ + expected;
  if (expected == Duration() && !entry.is_repeated) {
    ++tests_without_time_;
  }
  schedule_.add(entry.test);
  tests_.push_back(std::move(entry));
}

Status LocalRun::begin() {
  if (const auto stuck = schedule_.find_cycle()) {
    return Status(Code::kInvalidArgument,
                  "the tests have a dependency cycle, which blocks " + tests_[*stuck].test.name);
  }
  for (const TestState& entry : tests_) {
    for (const auto* others : {&entry.test.after, &entry.test.needs}) {
      for (const TestId other : *others) {
        ++tests_[other].followers;
      }
    }
  }
  return Status::success();
}

std::optional<TestProcessSpec> LocalRun::next_process() {
  while (!is_stopped_) {
    std::optional<TestProcessSpec> next = schedule_.next_process();
    if (!next) {
      return std::nullopt;
    }
    const TestSpec& first = tests_[next->tests.front()].test;
    if (!first.refusal.empty()) {
      AttemptReport report = failure(first.refusal);
      report.outcome = first.is_disabled ? Outcome::kSkipped : Outcome::kFailed;
      refuse(next->tests.front(), std::move(report));
      continue;
    }
    ProcessState state = describe_process(std::move(*next));
    return processes_.emplace(state.process.id, std::move(state)).first->second.process;
  }
  return std::nullopt;
}

uint32_t LocalRun::free_slot() const {
  std::vector<bool> used(options_.slots + processes_.size() + 1);
  for (const auto& [id, state] : processes_) {
    if (state.holds_slot) {
      used[state.process.slot] = true;
    }
  }
  return static_cast<uint32_t>(std::find(used.begin(), used.end(), false) - used.begin());
}

// Fills in the fields that the ProcessPool needs to start a process: its ID, slot, kind and
// command. The scheduler has set only the tests and the resources in `chosen`.
LocalRun::ProcessState LocalRun::describe_process(TestProcessSpec chosen) {
  ProcessState state;
  state.process = std::move(chosen);
  TestProcessSpec& process = state.process;
  process.id = ++last_process_;
  process.slot = free_slot();
  TestState& first = tests_[process.tests.front()];
  const bool is_alone = process.tests.size() == 1;
  if (!first.test.command.adapter.empty()) {
    process.kind = ProcessKind::kSuite;
    process.command = first.test.command;
    process.file = first.test.name;
    process.folder = process.own_folder = process.command.folder;
  } else if (!first.part.file.empty()) {
    process.kind = ProcessKind::kPytest;
    process.command = options_.pytest;
    process.file = first.part.file;
    process.names = first.part.names;
    process.without_names = first.part.without_names;
  } else if (is_alone && !first.test.command.words.empty()) {
    process.command = first.test.command;
  } else {
    process.kind = ProcessKind::kGtest;
    process.command = programs_.at(first.test.family);
  }
  for (const TestId test : process.tests) {
    TestState& entry = tests_[test];
    entry.process = process.id;
    state.expected = state.expected + entry.test.expected;
    process.keeps_descendants = process.keeps_descendants || entry.followers > 0;
    if (entry.part.file.empty()) {
      process.names.push_back(entry.test.case_name);
      state.records.push_back(entry.record);
      state.by_name.emplace(entry.test.case_name, entry.record);
    }
  }
  if (!process.resources.empty()) {
    const std::vector<std::string> lines = resource_environment(process.resources);
    process.command.environment.insert(process.command.environment.end(), lines.begin(),
                                       lines.end());
  }
  return state;
}

void LocalRun::handle(const ProcessEvent& event) {
  const auto found = processes_.find(event.process);
  if (found == processes_.end()) {
    return;
  }
  ProcessState& state = found->second;
  switch (event.type) {
    case ProcessEvent::Type::kBegun: state.began = event.at; return;
    case ProcessEvent::Type::kFound: find_tests(state, event.names); return;
    case ProcessEvent::Type::kStarted:
      find_tests(state, {event.name});
      state.current = state.by_name.find(event.name)->second;
      state.current_began = event.at;
      return;
    case ProcessEvent::Type::kResult: report(state, event); return;
    case ProcessEvent::Type::kReady:
      schedule_.free_slots(state.process.tests.front());
      state.holds_slot = false;
      return;
    case ProcessEvent::Type::kReturned:
      for (const TestId test : state.process.tests) {
        schedule_.repeat(test, false);
      }
      processes_.erase(found);
      return;
    case ProcessEvent::Type::kFiles:
    case ProcessEvent::Type::kLog: return;
    case ProcessEvent::Type::kComplete:
    case ProcessEvent::Type::kEnded: break;
  }
  ProcessState ended = std::move(state);
  // If the process could not be started, there was no kBegun event to set this time.
  if (ended.began == Instant()) {
    ended.began = event.at;
  }
  processes_.erase(found);
  switch (ended.process.kind) {
    case ProcessKind::kCommand: end_command(ended, event); break;
    case ProcessKind::kGtest: end_program(ended, event); break;
    case ProcessKind::kPytest: end_file(ended, event); break;
    case ProcessKind::kSuite: end_suite(ended, event); break;
  }
  stop_after_failures();
}

void LocalRun::stop_after_failures() {
  is_stopped_ =
      is_stopped_ || (options_.failures_max > 0 && ledger_.failures() >= options_.failures_max);
}

// Registers the tests `names`, which the pytest process `state` has found by importing a file. Each
// new test gets a record for its results in ledger_. If the file runs again after a crash, its
// tests keep their existing records.
void LocalRun::find_tests(ProcessState& state, const std::vector<std::string>& names) {
  for (const std::string& name : names) {
    if (state.by_name.contains(name)) {
      continue;
    }
    const auto [known, is_new] = in_files_.try_emplace(name, 0);
    if (is_new) {
      known->second = ledger_.add(name);
    }
    state.by_name.emplace(name, known->second);
    state.records.push_back(known->second);
  }
}

// Handles the result of one test. A pytest result is final immediately. If the test is a whole
// program or a GoogleTest case, the result is held until the process exits, because the exit code
// may contradict it.
void LocalRun::report(ProcessState& state, const ProcessEvent& event) {
  if (state.process.kind == ProcessKind::kSuite) {
    report_in_suite(state, event.name, event);
    return;
  }
  find_tests(state, {event.name});
  const RecordId record_id = state.by_name.find(event.name)->second;
  if (!state.reports.emplace(record_id, event.report).second) {
    return;
  }
  if (state.current == record_id) {
    state.current = std::nullopt;
  }
  if (state.process.kind == ProcessKind::kPytest) {
    close_in_file(state, record_id, event.report, event.at);
    stop_after_failures();
  }
}

void LocalRun::end_command(const ProcessState& state, const ProcessEvent& event) {
  const auto report = state.reports.find(state.records.front());
  close_test(state, state.process.tests.front(),
             report == state.reports.end()
                 ? report_of_crash(event.report, event.ending, event.at - state.began)
                 : report->second,
             event.at);
}

void LocalRun::end_program(const ProcessState& state, const ProcessEvent& event) {
  const bool is_whole = state.reports.size() == state.records.size();
  const bool any_failed =
      std::any_of(state.reports.begin(), state.reports.end(),
                  [](const auto& each) { return is_failure(each.second.outcome); });
  // True if all tests passed but the process failed, for example in a leak check at exit. If the
  // process had several tests, each of them runs again alone to find the culprit.
  const bool is_contradiction = is_whole && !any_failed && !ended_well(event.ending);
  for (size_t at = 0; at < state.process.tests.size(); ++at) {
    const TestId test = state.process.tests[at];
    const auto found = state.reports.find(state.records[at]);
    if (found == state.reports.end()) {
      continue;
    }
    AttemptReport report = found->second;
    const bool runs_alone_in_ctest = !tests_[test].test.command.words.empty();
    if ((is_contradiction && state.process.tests.size() > 1) ||
        (runs_alone_in_ctest && is_failure(report.outcome))) {
      schedule_.repeat(test, true);
      continue;
    }
    if (is_contradiction) {
      report = failure("the test passed, but its process ended with " + describe(event.ending));
      report.output = event.report.output;
    }
    close_test(state, test, std::move(report), event.at);
  }
  if (!is_whole) {
    lose_program_tests(state, event);
  }
}

// Handles the tests that have no result because their GoogleTest process exited early. The crash is
// blamed on the test that was running, or on the next test if none was running. That test fails,
// unless should_rerun() grants it a rerun in its own process. The others are rescheduled.
void LocalRun::lose_program_tests(const ProcessState& state, const ProcessEvent& event) {
  std::optional<RecordId> suspect = state.current;
  for (size_t at = 0; at < state.process.tests.size(); ++at) {
    const TestId test = state.process.tests[at];
    const RecordId record_id = state.records[at];
    if (state.reports.contains(record_id)) {
      continue;
    }
    suspect = suspect.value_or(record_id);
    if (suspect != record_id || is_interrupted_) {
      schedule_.repeat(test, false);
    } else if (should_rerun(state, test, event)) {
      schedule_.repeat(test, true);
    } else if (state.current == record_id) {
      close_test(state, test,
                 report_of_crash(event.report, event.ending, event.at - state.current_began),
                 event.at);
    } else {
      AttemptReport report = report_of_crash(event.report, event.ending, event.at - state.began);
      report.message = "the program did not run the test; it ended with " + describe(event.ending);
      close_test(state, test, std::move(report), event.at);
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
  if (event.ending.signal == kKillSignal && !event.ending.timed_out && !entry.was_killed) {
    entry.was_killed = true;
    return true;
  }
  const bool was_running = state.current == entry.record;
  const bool runs_alone_in_ctest = !entry.test.command.words.empty() && !event.ending.timed_out;
  return state.process.tests.size() > 1 && (!was_running || runs_alone_in_ctest);
}

void LocalRun::end_file(ProcessState& state, const ProcessEvent& event) {
  const TestId test = state.process.tests.front();
  if (event.type == ProcessEvent::Type::kEnded) {
    lose_file_tests(state, event);
  } else if (!is_stopped_) {
    // The run was not stopped, so every test of the file should have a result. Fail those without.
    for (const RecordId record_id : state.records) {
      if (!state.reports.contains(record_id)) {
        close_in_file(state, record_id,
                      failure("pytest finished the file without a result for this test"), event.at);
      }
    }
  }
  if (tests_[test].is_repeated && !is_stopped_) {
    give_up_missing(state, event.at);
  }
  if (!tests_[test].is_repeated) {
    ++files_done_;
  }
  tests_[test].is_over = !is_interrupted_ || !state.records.empty();
  finish(test, true);
}

// Handles tests that were scheduled for a rerun but do not exist in the new pytest process. This
// happens if a test's name contains a random value or a timestamp. Such a test keeps the result of
// its earlier attempt, or fails if there was none.
void LocalRun::give_up_missing(const ProcessState& state, Instant now) {
  for (const std::string& name : state.process.names) {
    const RecordId record_id = in_files_.find(name)->second;
    const TestResultRecord& record = ledger_.records()[record_id];
    if (state.by_name.contains(name) || record.is_done) {
      continue;
    }
    AttemptReport report = record.attempts.empty() ? failure("") : record.attempts.back().report;
    if (!report.message.empty()) {
      report.message += "; ";
    }
    report.message +=
        "the test could not run again, because the new pytest process found no test with this name";
    ledger_.close(record_id, {std::move(report), state.process.slot, now}, false);
  }
}

// Handles the death of a pytest process. The test that was running is blamed, and the file's
// remaining tests are scheduled for a new process.
void LocalRun::lose_file_tests(ProcessState& state, const ProcessEvent& event) {
  if (is_interrupted_) {
    return;
  }
  // pytest died while importing the file, so the failure is recorded under the file's name.
  if (state.records.empty()) {
    find_tests(state, {state.process.file});
    state.current = state.records.front();
    state.current_began = state.began;
  }
  std::vector<std::string> left;
  for (const RecordId record_id : state.records) {
    const std::string& name = ledger_.records()[record_id].name;
    if (state.reports.contains(record_id)) {
      continue;
    }
    if (state.current != record_id) {
      left.push_back(name);
    } else if (should_rerun(state, state.process.tests.front(), event)) {
      repeat_in_file(state.process.tests.front(), {name}, true);
    } else {
      close_in_file(state, record_id,
                    report_of_crash(event.report, event.ending, event.at - state.current_began),
                    event.at);
    }
  }
  if (!left.empty()) {
    repeat_in_file(state.process.tests.front(), std::move(left), false);
  }
}

void LocalRun::repeat_in_file(TestId test, std::vector<std::string> names, bool was_killed) {
  TestState entry;
  entry.part.file = tests_[test].part.file;
  entry.part.names = std::move(names);
  entry.part.locks = tests_[test].part.locks;
  entry.test.locks = entry.part.locks;
  entry.is_repeated = true;
  entry.was_killed = was_killed;
  add_planned(std::move(entry));
}

void LocalRun::report_in_suite(ProcessState& state, const std::string& name,
                               const ProcessEvent& event) {
  if (is_failure(event.report.outcome) && is_interrupted_) {
    return;
  }
  state.has_failure = state.has_failure || is_failure(event.report.outcome);
  const Instant started = std::max(state.began, event.at - event.report.duration);
  state.results.emplace_back(name, Attempt{event.report, state.process.slot, started});
  // A failed suite is retried as a whole, so its results are normally held until it exits. If it
  // has no retries left, they are final and can be shown immediately.
  if (tests_[state.process.tests.front()].retries == options_.retries) {
    close_in_suite(state);
    stop_after_failures();
  }
}

void LocalRun::close_in_suite(ProcessState& state) {
  auto& failed_before = tests_[state.process.tests.front()].failed_before;
  for (auto& [name, attempt] : std::exchange(state.results, {})) {
    const auto known = failed_before.extract(name);
    ledger_.close(known ? known.mapped() : ledger_.add(name), std::move(attempt), false);
  }
}

// Handles the exit of a command that runs many tests (a suite). An unsuccessful exit, such as a
// crash or a timeout, is recorded as an extra result under the suite's name. The exception is an
// ordinary failure (Outcome::kFailed) that a failed test already explains.
void LocalRun::end_suite(ProcessState& state, const ProcessEvent& event) {
  const TestId test = state.process.tests.front();
  TestState& entry = tests_[test];
  const Outcome outcome = event.report.outcome;
  if (outcome != Outcome::kPassed && (outcome != Outcome::kFailed || !state.has_failure)) {
    report_in_suite(state, state.process.file, event);
  }
  if (state.has_failure && entry.retries < options_.retries && !is_stopped_) {
    ++entry.retries;
    for (auto& [name, attempt] : state.results) {
      if (is_failure(attempt.report.outcome)) {
        const auto [known, is_new] = entry.failed_before.try_emplace(name, 0);
        if (is_new) {
          known->second = ledger_.add(name);
        }
        ledger_.close(known->second, std::move(attempt));
      }
    }
    schedule_.repeat(test, true);
    return;
  }
  close_in_suite(state);
  // A name that failed in an earlier attempt may have got no result in the last retry. If it is a
  // single test, it stays failed. Packages, files and suites get a result only when they fail, so
  // they count as passed if the last retry had no failures.
  for (const auto& [name, record_id] : std::exchange(entry.failed_before, {})) {
    const bool is_group = name == state.process.file || name.find("::") == std::string::npos;
    const bool has_passed = is_group && !state.has_failure && !is_interrupted_;
    AttemptReport report =
        has_passed ? AttemptReport() : ledger_.records()[record_id].attempts.back().report;
    ledger_.close(record_id, {std::move(report), state.process.slot, event.at}, false);
  }
  ++files_done_;
  entry.is_over = !is_interrupted_;
  finish(test, true);
}

void LocalRun::close_test(const ProcessState& state, TestId id, AttemptReport report, Instant now) {
  const bool failed = is_failure(report.outcome);
  if (failed && is_interrupted_) {
    schedule_.repeat(id, true);
    return;
  }
  const Instant started = now - report.duration;
  if (ledger_.close(tests_[id].record, {std::move(report), state.process.slot, started})) {
    finish(id, !failed);
  } else {
    schedule_.repeat(id, true);
  }
}

void LocalRun::close_in_file(const ProcessState& state, RecordId record_id, AttemptReport report,
                             Instant now) {
  const bool failed = is_failure(report.outcome);
  // This pytest result may be for a name that already has a final result, for example if several
  // processes have failed to import the same file. The new result then counts only if it is a
  // failure and the earlier one was not.
  const TestResultRecord& record = ledger_.records()[record_id];
  const bool was_done = record.is_done;
  ran_in_[record.name] = state.process.tests.front();
  if ((failed && is_interrupted_) || (was_done && (!failed || record.has_failed()))) {
    return;
  }
  // An import failure is not retried: the file's tests are unknown, so a retry could not name them.
  const bool may_retry = !was_done && record.name != state.process.file;
  const Instant started = now - report.duration;
  if (!ledger_.close(record_id, {std::move(report), state.process.slot, started}, may_retry)) {
    repeat_in_file(state.process.tests.front(), {ledger_.records()[record_id].name}, false);
  }
}

void LocalRun::refuse(TestId id, AttemptReport report) {
  const bool failed = is_failure(report.outcome);
  ledger_.close(tests_[id].record, {std::move(report), 0, Instant()}, false);
  finish(id, !failed);
}

void LocalRun::finish(TestId id, bool succeeded) {
  schedule_.finish(id, succeeded);
  const TestSpec& ended = tests_[id].test;
  // A test that others depend on may have left processes running, such as a fixture's server. Once
  // its last dependent test has finished, those processes may be killed.
  for (const auto* others : {&ended.after, &ended.needs}) {
    for (const TestId other : *others) {
      if (--tests_[other].followers == 0 && tests_[other].process != 0) {
        released_.push_back(tests_[other].process);
      }
    }
  }
  while (const auto blocked = schedule_.take_blocked()) {
    refuse(*blocked, failure("this test needs a fixture whose setup test has failed"));
  }
}

size_t LocalRun::planned() const {
  const size_t known = ledger_.records().size();
  if (files_ == 0) {
    return known;
  }
  if (has_new_files_) {
    return 0;
  }
  return std::max(known, planned_in_files_);
}

void LocalRun::record_rest() {
  for (const TestState& entry : tests_) {
    if (entry.part.file.empty() || entry.is_over) {
      continue;
    }
    const bool is_whole = entry.part.names.empty() || entry.part.without_names;
    for (const std::string& name :
         is_whole ? std::vector<std::string>{entry.part.file} : entry.part.names) {
      if (in_files_.try_emplace(name, 0).second) {
        in_files_[name] = ledger_.add(name);
      }
    }
  }
}

Duration LocalRun::expected() const {
  if (tests_without_time_ * 2 > tests_.size()) {
    return Duration();
  }
  return expected_;
}

Duration LocalRun::expected_left(Instant now) const {
  Duration left = schedule_.expected_left();
  for (const auto& [id, state] : processes_) {
    Duration passed;
    if (state.began != Instant()) {
      passed = now - state.began;
    }
    left = left + std::max(Duration(), state.expected - passed);
  }
  return left;
}

std::vector<RunningTest> LocalRun::running() const {
  std::vector<RunningTest> all;
  for (const auto& [id, state] : processes_) {
    if (state.current) {
      all.push_back(
          {ledger_.records()[*state.current].name, state.process.slot, state.current_began});
    } else if (state.began != Instant()) {
      all.push_back({state.process.file.empty() ? ledger_.records()[state.records.front()].name
                                                : state.process.file,
                     state.process.slot, state.began});
    }
  }
  std::sort(all.begin(), all.end(),
            [](const RunningTest& a, const RunningTest& b) { return a.slot < b.slot; });
  return all;
}

}  // namespace quorate::runner
