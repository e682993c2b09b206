// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/plan/run.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::runner {
namespace {

constexpr int kKillSignal = 9;

bool ended_well(const Ending& ending) {
  return ending.exit_code == 0 && ending.signal == 0 && !ending.timed_out;
}

Report failure(std::string message) {
  Report report;
  report.outcome = Outcome::kFailed;
  report.message = std::move(message);
  return report;
}

// Makes the report of the test that was running when its process ended.
Report crash(const Event& event, Duration duration) {
  Report report = event.report;
  if (event.ending.timed_out) {
    report.outcome = Outcome::kTimedOut;
  } else if (report.outcome == Outcome::kPassed) {  // otherwise it never started
    report.outcome = Outcome::kCrashed;
  }
  report.duration = duration;
  if (report.message.empty()) {
    report.message = "its process ended with " + describe(event.ending);
  }
  return report;
}

}  // namespace

Run::Run(RunOptions options, Resources resources)
    : options_(std::move(options)),
      schedule_(options_.slots, std::move(resources)),
      ledger_(options_.retries, options_.keeps_output) {}

void Run::add_program(const std::string& family, Command program) {
  programs_.emplace(family, std::move(program));
}

void Run::add_test(Test test) {
  if (!schedule_.can_hold(test.item.groups)) {
    test.refusal = "the machine has not enough resources for RESOURCE_GROUPS";
    test.item.groups.clear();
  }
  if (!test.refusal.empty()) {
    test.item.family.clear();  // it must not run in a batch with others of its program
  }
  Unit unit;
  if (test.command.adapter.empty()) {
    unit.id = ledger_.add(test.name);
  } else {
    unit.part.file = test.name;
    has_suites_ = has_new_files_ = true;
    ++files_;
  }
  unit.test = std::move(test);
  add_unit(std::move(unit));
}

void Run::add_file(FilePart part) {
  Unit unit;
  unit.test.item.expected = part.expected;
  unit.test.item.locks = part.locks;
  planned_in_files_ += part.tests;
  has_new_files_ = has_new_files_ || part.tests == 0;
  unit.part = std::move(part);
  add_unit(std::move(unit));
  ++files_;
}

void Run::repeat_tests(const std::vector<std::string>& names) {
  std::map<ItemId, std::vector<std::string>> by_item;
  for (const std::string& name : names) {
    if (const auto found = ran_in_.find(name); found != ran_in_.end()) {
      by_item[found->second].push_back(name);
    }
  }
  for (auto& [item, tests] : by_item) {
    repeat_in_file(item, std::move(tests), false);
  }
}

void Run::add_result(const std::string& name, Report report) {
  const auto [known, is_new] = in_files_.try_emplace(name, 0);
  if (is_new) {  // each worker reports the same
    known->second = ledger_.add(name);
    ledger_.close(known->second, {std::move(report), 0, Instant()}, false);
  }
}

void Run::add_unit(Unit unit) {
  const Duration expected = unit.test.item.expected;
  expected_ = expected_ + expected;
  items_without_time_ += expected == Duration() && !unit.is_repeated ? 1 : 0;
  schedule_.add(unit.test.item);
  units_.push_back(std::move(unit));
}

Status Run::begin() {
  if (const auto stuck = schedule_.find_cycle()) {
    return Status(
        Code::kInvalidArgument,
        "the tests depend on each other in a circle; one of them is " + units_[*stuck].test.name);
  }
  for (const Unit& unit : units_) {
    for (const auto* others : {&unit.test.item.after, &unit.test.item.needs}) {
      for (const ItemId other : *others) {
        ++units_[other].followers;
      }
    }
  }
  return Status::success();
}

std::optional<Work> Run::take() {
  while (!is_stopped_) {
    const std::optional<Batch> batch = schedule_.take();
    if (!batch) {
      return std::nullopt;
    }
    const Test& first = units_[batch->items.front()].test;
    if (!first.refusal.empty()) {
      Report report = failure(first.refusal);
      report.outcome = first.is_disabled ? Outcome::kSkipped : Outcome::kFailed;
      refuse(batch->items.front(), std::move(report));
      continue;
    }
    Active active = activate(*batch);
    return works_.emplace(active.work.id, std::move(active)).first->second.work;
  }
  return std::nullopt;
}

uint32_t Run::free_slot() const {
  std::vector<bool> used(options_.slots + works_.size() + 1);
  for (const auto& [id, active] : works_) {
    if (active.holds_slot) {
      used[active.work.slot] = true;
    }
  }
  return static_cast<uint32_t>(std::find(used.begin(), used.end(), false) - used.begin());
}

// Describes completely what a batch has to do.
Run::Active Run::activate(const Batch& batch) {
  Active active;
  active.items = batch.items;
  Work& work = active.work;
  work.id = ++last_work_;
  work.slot = free_slot();
  Unit& first = units_[batch.items.front()];
  const bool is_alone = batch.items.size() == 1;
  if (!first.test.command.adapter.empty()) {
    work.kind = Kind::kSuite;
    work.command = first.test.command;
    work.file = first.test.name;
    work.folder = work.own_folder = work.command.folder;
  } else if (!first.part.file.empty()) {
    work.kind = Kind::kPytest;
    work.command = options_.pytest;
    work.file = first.part.file;
    work.names = first.part.names;
    work.without_names = first.part.without_names;
  } else if (is_alone && !first.test.command.words.empty()) {
    work.command = first.test.command;
  } else {
    work.kind = Kind::kGtest;
    work.command = programs_.at(first.test.item.family);
  }
  for (const ItemId item : batch.items) {
    Unit& unit = units_[item];
    unit.work = work.id;
    active.expected = active.expected + unit.test.item.expected;
    work.keeps_processes = work.keeps_processes || unit.followers > 0;
    if (unit.part.file.empty()) {
      work.names.push_back(unit.test.case_name);
      active.tests.push_back(unit.id);
      active.by_name.emplace(unit.test.case_name, unit.id);
    }
  }
  if (!batch.resources.empty()) {
    const std::vector<std::string> lines = resource_environment(batch.resources);
    work.command.environment.insert(work.command.environment.end(), lines.begin(), lines.end());
  }
  return active;
}

void Run::handle(const Event& event) {
  const auto found = works_.find(event.work);
  if (found == works_.end()) {
    return;
  }
  Active& active = found->second;
  switch (event.type) {
    case Event::Type::kBegun: active.began = event.at; return;
    case Event::Type::kFound: find_tests(active, event.names); return;
    case Event::Type::kStarted:
      find_tests(active, {event.name});
      active.current = active.by_name.find(event.name)->second;
      active.current_began = event.at;
      return;
    case Event::Type::kResult: report(active, event); return;
    case Event::Type::kReady:
      schedule_.free_slots(active.items.front());
      active.holds_slot = false;
      return;
    case Event::Type::kReturned:
      for (const ItemId item : active.items) {
        schedule_.repeat(item, false);
      }
      works_.erase(found);
      return;
    case Event::Type::kFiles:
    case Event::Type::kLog: return;
    case Event::Type::kComplete:
    case Event::Type::kEnded: break;
  }
  Active ended = std::move(active);
  works_.erase(found);
  switch (ended.work.kind) {
    case Kind::kCommand: end_command(ended, event); break;
    case Kind::kGtest: end_program(ended, event); break;
    case Kind::kPytest: end_file(ended, event); break;
    case Kind::kSuite: end_suite(ended, event); break;
  }
  stop_after_failures();
}

void Run::stop_after_failures() {
  is_stopped_ =
      is_stopped_ || (options_.failures_max > 0 && ledger_.failures() >= options_.failures_max);
}

// Tests of a file are known when pytest has imported it. After a crash the rest of the file runs
// again, and its tests have their numbers already.
void Run::find_tests(Active& active, const std::vector<std::string>& names) {
  for (const std::string& name : names) {
    if (active.by_name.contains(name)) {
      continue;
    }
    const auto [known, is_new] = in_files_.try_emplace(name, 0);
    if (is_new) {
      known->second = ledger_.add(name);
    }
    active.by_name.emplace(name, known->second);
    active.tests.push_back(known->second);
  }
}

// The results of pytest count at once. Those of other processes count when the process has ended,
// because its exit code may contradict them.
void Run::report(Active& active, const Event& event) {
  if (active.work.kind == Kind::kSuite) {
    report_in_suite(active, event.name, event);
    return;
  }
  find_tests(active, {event.name});
  const TestId test = active.by_name.find(event.name)->second;
  if (!active.reports.emplace(test, event.report).second) {
    return;
  }
  active.current = active.current == test ? std::nullopt : active.current;
  if (active.work.kind == Kind::kPytest) {
    close_in_file(active, test, event.report, event.at);
    stop_after_failures();
  }
}

void Run::end_command(const Active& active, const Event& event) {
  const auto report = active.reports.find(active.tests.front());
  close_item(
      active, active.items.front(),
      report == active.reports.end() ? crash(event, event.at - active.began) : report->second,
      event.at);
}

void Run::end_program(const Active& active, const Event& event) {
  const bool is_whole = active.reports.size() == active.tests.size();
  const bool any_failed =
      std::any_of(active.reports.begin(), active.reports.end(),
                  [](const auto& each) { return is_failure(each.second.outcome); });
  // All tests have passed, but the process has not: a leak check at its end, for example.
  const bool is_contradiction = is_whole && !any_failed && !ended_well(event.ending);
  for (size_t at = 0; at < active.items.size(); ++at) {
    const ItemId item = active.items[at];
    const auto found = active.reports.find(active.tests[at]);
    if (found == active.reports.end()) {
      continue;
    }
    Report report = found->second;
    const bool runs_alone_in_ctest = !units_[item].test.command.words.empty();
    if ((is_contradiction && active.items.size() > 1) ||
        (runs_alone_in_ctest && is_failure(report.outcome))) {
      schedule_.repeat(item, true);
      continue;
    }
    if (is_contradiction) {
      report = failure("the test passed, but its process ended with " + describe(event.ending));
      report.output = event.report.output;
    }
    close_item(active, item, std::move(report), event.at);
  }
  if (!is_whole) {
    lose_program_tests(active, event);
  }
}

// Some tests have no report. The one that was running is to blame. If none was, the process crashed
// between two tests, and the next one shows by itself whether it is the reason.
void Run::lose_program_tests(const Active& active, const Event& event) {
  std::optional<TestId> suspect = active.current;
  for (size_t at = 0; at < active.items.size(); ++at) {
    const ItemId item = active.items[at];
    const TestId test = active.tests[at];
    if (active.reports.contains(test)) {
      continue;
    }
    suspect = suspect.value_or(test);
    if (suspect != test || is_interrupted_) {
      schedule_.repeat(item, false);
    } else if (deserves_another_run(active, item, event)) {
      schedule_.repeat(item, true);
    } else if (active.current == test) {
      close_item(active, item, crash(event, event.at - active.current_began), event.at);
    } else {
      Report report = crash(event, event.at - active.began);
      report.message = "the program did not run the test; it ended with " + describe(event.ending);
      close_item(active, item, std::move(report), event.at);
    }
  }
}

bool Run::deserves_another_run(const Active& active, ItemId id, const Event& event) {
  Unit& unit = units_[id];
  if (event.ending.signal == kKillSignal && !event.ending.timed_out && !unit.was_killed) {
    unit.was_killed = true;
    return true;
  }
  const bool was_running = active.current == unit.id;
  const bool runs_alone_in_ctest = !unit.test.command.words.empty() && !event.ending.timed_out;
  return active.items.size() > 1 && (!was_running || runs_alone_in_ctest);
}

void Run::end_file(Active& active, const Event& event) {
  const ItemId item = active.items.front();
  if (event.type == Event::Type::kEnded) {
    lose_file_tests(active, event);
  } else if (!is_stopped_) {  // otherwise the worker has left out the rest of the file
    for (const TestId test : active.tests) {
      if (!active.reports.contains(test)) {
        close_in_file(active, test, failure("pytest ended the file without a result of this test"),
                      event.at);
      }
    }
  }
  if (units_[item].is_repeated && !is_stopped_) {
    give_up_missing(active, event.at);
  }
  files_done_ += units_[item].is_repeated ? 0 : 1;
  units_[item].is_over = !is_interrupted_ || !active.tests.empty();
  finish(item, true);
}

// A test should run again, but this process does not have it: its id may contain a random value or
// the time. An earlier failure then remains its result.
void Run::give_up_missing(const Active& active, Instant now) {
  for (const std::string& name : active.work.names) {
    const TestId test = in_files_.find(name)->second;
    const Record& record = ledger_.records()[test];
    if (active.by_name.contains(name) || record.is_done) {
      continue;
    }
    Report report = record.attempts.empty() ? failure("") : record.attempts.back().report;
    report.message += report.message.empty() ? "" : "; ";
    report.message += "it could not run again, because another pytest process has no such test";
    ledger_.close(test, {std::move(report), active.work.slot, now}, false);
  }
}

// The pytest process has died. What is left of the file goes to a new one.
void Run::lose_file_tests(Active& active, const Event& event) {
  if (is_interrupted_) {
    return;
  }
  if (active.tests.empty()) {  // it died while it imported the file
    find_tests(active, {active.work.file});
    active.current = active.tests.front();
    active.current_began = active.began;
  }
  std::vector<std::string> left;
  for (const TestId test : active.tests) {
    const std::string& name = ledger_.records()[test].name;
    if (active.reports.contains(test)) {
      continue;
    }
    if (active.current != test) {
      left.push_back(name);
    } else if (deserves_another_run(active, active.items.front(), event)) {
      repeat_in_file(active.items.front(), {name}, true);
    } else {
      close_in_file(active, test, crash(event, event.at - active.current_began), event.at);
    }
  }
  if (!left.empty()) {
    repeat_in_file(active.items.front(), std::move(left), false);
  }
}

void Run::repeat_in_file(ItemId item, std::vector<std::string> names, bool was_killed) {
  Unit unit;
  unit.part.file = units_[item].part.file;
  unit.part.names = std::move(names);
  unit.part.locks = units_[item].part.locks;
  unit.test.item.locks = unit.part.locks;
  unit.is_repeated = true;
  unit.was_killed = was_killed;
  add_unit(std::move(unit));
}

void Run::report_in_suite(Active& active, const std::string& name, const Event& event) {
  if (is_failure(event.report.outcome) && is_interrupted_) {
    return;
  }
  active.has_failure = active.has_failure || is_failure(event.report.outcome);
  const Instant started = std::max(active.began, event.at - event.report.duration);
  active.results.emplace_back(name, Attempt{event.report, active.work.slot, started});
  if (units_[active.items.front()].retries == options_.retries) {
    close_in_suite(active);
    stop_after_failures();
  }
}

void Run::close_in_suite(Active& active) {
  auto& failed_before = units_[active.items.front()].failed_before;
  for (auto& [name, attempt] : std::exchange(active.results, {})) {
    const auto known = failed_before.extract(name);
    ledger_.close(known ? known.mapped() : ledger_.add(name), std::move(attempt), false);
  }
}

// The report of the event is that of the command. It is a result of its own, unless it says no more
// than the results of the tests.
void Run::end_suite(Active& active, const Event& event) {
  const ItemId item = active.items.front();
  Unit& unit = units_[item];
  const Outcome outcome = event.report.outcome;
  if (outcome != Outcome::kPassed && (outcome != Outcome::kFailed || !active.has_failure)) {
    report_in_suite(active, active.work.file, event);
  }
  if (active.has_failure && unit.retries < options_.retries && !is_stopped_) {
    ++unit.retries;
    for (auto& [name, attempt] : active.results) {
      if (is_failure(attempt.report.outcome)) {
        const auto [known, is_new] = unit.failed_before.try_emplace(name, 0);
        known->second = is_new ? ledger_.add(name) : known->second;
        ledger_.close(known->second, std::move(attempt));
      }
    }
    schedule_.repeat(item, true);
    return;
  }
  close_in_suite(active);
  // A group has no result when all is well. A test that is missing now keeps its failure.
  for (const auto& [name, test] : std::exchange(unit.failed_before, {})) {
    const bool is_group = name == active.work.file || name.find("::") == std::string::npos;
    const bool has_passed = is_group && !active.has_failure && !is_interrupted_;
    Report report = has_passed ? Report() : ledger_.records()[test].attempts.back().report;
    ledger_.close(test, {std::move(report), active.work.slot, event.at}, false);
  }
  ++files_done_;
  unit.is_over = !is_interrupted_;
  finish(item, true);
}

void Run::close_item(const Active& active, ItemId id, Report report, Instant now) {
  const bool failed = is_failure(report.outcome);
  if (failed && is_interrupted_) {
    schedule_.repeat(id, true);
    return;
  }
  const Instant started = now - report.duration;
  if (ledger_.close(units_[id].id, {std::move(report), active.work.slot, started})) {
    finish(id, !failed);
  } else {
    schedule_.repeat(id, true);
  }
}

void Run::close_in_file(const Active& active, TestId test, Report report, Instant now) {
  const bool failed = is_failure(report.outcome);
  // Several processes may report the same error of a file. A final failure is never replaced.
  const Record& record = ledger_.records()[test];
  const bool was_done = record.is_done;
  ran_in_[record.name] = active.items.front();
  if ((failed && is_interrupted_) || (was_done && (!failed || record.has_failed()))) {
    return;
  }
  // The tests of a file that could not be imported are unknown, so a retry would not run them.
  const bool may_retry = !was_done && record.name != active.work.file;
  const Instant started = now - report.duration;
  if (!ledger_.close(test, {std::move(report), active.work.slot, started}, may_retry)) {
    repeat_in_file(active.items.front(), {ledger_.records()[test].name}, false);
  }
}

void Run::refuse(ItemId id, Report report) {
  const bool failed = is_failure(report.outcome);
  ledger_.close(units_[id].id, {std::move(report), 0, Instant()}, false);
  finish(id, !failed);
}

void Run::finish(ItemId id, bool succeeded) {
  schedule_.finish(id, succeeded);
  const Item& item = units_[id].test.item;
  for (const auto* others : {&item.after, &item.needs}) {
    for (const ItemId other : *others) {
      if (--units_[other].followers == 0 && units_[other].work != 0) {
        released_.push_back(units_[other].work);
      }
    }
  }
  while (const auto blocked = schedule_.take_blocked()) {
    refuse(*blocked, failure("a test that sets up its fixture has failed"));
  }
}

size_t Run::planned() const {
  const size_t known = ledger_.records().size();
  return files_ == 0 ? known : has_new_files_ ? 0 : std::max(known, planned_in_files_);
}

void Run::record_rest() {
  for (const Unit& unit : units_) {
    if (unit.part.file.empty() || unit.is_over) {
      continue;
    }
    const bool is_whole = unit.part.names.empty() || unit.part.without_names;
    for (const std::string& name :
         is_whole ? std::vector<std::string>{unit.part.file} : unit.part.names) {
      if (in_files_.try_emplace(name, 0).second) {
        in_files_[name] = ledger_.add(name);
      }
    }
  }
}

Duration Run::expected() const {
  return items_without_time_ * 2 > units_.size() ? Duration() : expected_;
}

Duration Run::expected_left(Instant now) const {
  Duration left = schedule_.expected_left();
  for (const auto& [id, active] : works_) {
    const Duration passed = active.began == Instant() ? Duration() : now - active.began;
    left = left + std::max(Duration(), active.expected - passed);
  }
  return left;
}

std::vector<Running> Run::running() const {
  std::vector<Running> all;
  for (const auto& [id, active] : works_) {
    if (active.current) {
      all.push_back(
          {ledger_.records()[*active.current].name, active.work.slot, active.current_began});
    } else if (active.began != Instant()) {
      all.push_back({active.work.file.empty() ? ledger_.records()[active.tests.front()].name
                                              : active.work.file,
                     active.work.slot, active.began});
    }
  }
  std::sort(all.begin(), all.end(),
            [](const Running& a, const Running& b) { return a.slot < b.slot; });
  return all;
}

}  // namespace quorate::runner
