// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/pytest_controller.h"

#include <algorithm>
#include <csignal>
#include <fstream>
#include <iterator>
#include <map>
#include <set>
#include <utility>

#include "programs/runner/plan/result.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/worker/sources.h"

namespace quorate::worker {
namespace {

// Returns the exit code of `quorate test` for the case that pytest exited without running tests.
TestExitCode exit_without_tests(const runner::ProcessExit& ending) {
  constexpr TestExitCode kExits[] = {TestExitCode::kPassed, TestExitCode::kFailed,
                                     TestExitCode::kFailed, TestExitCode::kInfrastructure,
                                     TestExitCode::kUsage,  TestExitCode::kUsage};
  const auto code = static_cast<size_t>(ending.exit_code);
  if (ending.signal == 0 && code < std::size(kExits)) {
    return kExits[code];
  }
  return TestExitCode::kInfrastructure;
}

}  // namespace

PytestController::PytestController(Options options, runner::SignalDescriptors& signals,
                                   ProgressDisplay& display)
    : options_(std::move(options)),
      signals_(signals),
      display_(display),
      machine_(machine_options(),
               [this](const runner::ProcessEvent& event) { handle_event(event); }) {}

runner::ProcessPoolOptions PytestController::machine_options() {
  runner::ProcessPoolOptions machine;
  machine.environment = runner::inherited_environment();
  machine.environment["QUORATE_PYTEST_CONTROLLER"] =
      std::string(options_.is_remote ? "cluster" : "local") + (options_.divides ? " divide" : "") +
      (options_.is_plain ? " plain" : "");
  machine.folder = options_.pytest.folder;
  machine.signals = &signals_;
  machine.pytest = options_.pytest;
  machine.on_output = [this](uint32_t, runner::StdStreamKind, std::string_view bytes) {
    output_ += bytes;
  };
  return machine;
}

void PytestController::handle_event(const runner::ProcessEvent& event) {
  // The controller is an extra pytest process that runs no tests (quorate_controller.py). It reuses
  // the kFiles event to send two strings instead of file names: the configuration for the pytest
  // workers, and the project's root directory.
  if (event.type == runner::ProcessEvent::Type::kFiles && event.names.size() == 2) {
    variable_ = "QUORATE_PYTEST_START=" + event.names[0];
    root_ = event.names[1];
  } else if (event.type == runner::ProcessEvent::Type::kFound) {
    unconfirmed_ = event.names;
  } else if (event.type == runner::ProcessEvent::Type::kEnded ||
             event.type == runner::ProcessEvent::Type::kReturned) {
    ended_ = event;
  }
}

std::optional<TestExitCode> PytestController::open() {
  machine_.open_pytest(0, options_.command);
  wait([this] { return !variable_.empty(); });
  if (stopped_ || !ended_) {
    return stopped_;
  }
  output_ += ended_->report.message;
  if (!runner::find_plain_run(options_.pytest.folder)) {
    print_output();
  }
  return exit_without_tests(ended_->ending);
}

void PytestController::write_results(const runner::TestLedger& ledger) {
  const std::string results = runner::json_lines({}, ledger.records());
  const std::pair<const char*, std::string_view> files[] = {{"/logs", logs_},
                                                            {"/results", results}};
  for (const auto& [name, text] : files) {
    std::ofstream file(options_.pytest.folder + name, std::ios::binary);
    if (!stopped_ && !(file << text << std::flush)) {
      display_.print("quorate: cannot write to " + options_.pytest.folder + "\n");
      stopped_ = TestExitCode::kInfrastructure;
    }
  }
}

std::vector<std::string> PytestController::find_unconfirmed(const runner::TestLedger& ledger) {
  write_results(ledger);
  if (stopped_ || ended_) {
    return {};
  }
  runner::TestProcessSpec question;
  question.id = 1;
  question.kind = runner::ProcessKind::kPytest;
  question.only_lists = true;
  machine_.start(question);
  wait([this] { return unconfirmed_.has_value(); });
  return std::exchange(unconfirmed_, {}).value_or(std::vector<std::string>());
}

std::optional<TestExitCode> PytestController::close(const runner::TestLedger& ledger) {
  write_results(ledger);
  machine_.quit();
  wait([] { return false; });
  if (stopped_) {
    return stopped_;
  }
  print_output();
  if (ledger.failures() == 0 && !ledger.records().empty()) {
    failure_ = runner::failure_of_session(*ended_);
  }
  if (failure_) {
    failure_->message = "no test has failed, but pytest ended with " + describe(ended_->ending);
    failure_->output.clear();  // print_output() has already shown it
  }
  return std::nullopt;
}

void PytestController::wait(const std::function<bool()>& is_done) {
  while (!ended_ && !stopped_ && !is_done()) {
    machine_.turn(options_.deadline);
    const bool is_interrupted = !signals_.drain().empty();
    if (is_interrupted || runner::ProcessPool::now() >= options_.deadline) {
      machine_.signal(SIGKILL);
      if (is_interrupted) {
        display_.print("Stopping pytest.\n");
      } else {
        display_.print("The run has reached its time limit.\n");
      }
      stopped_ = is_interrupted ? TestExitCode::kInterrupted : TestExitCode::kDeadline;
    }
  }
}

void PytestController::print_output() {
  const size_t begin = output_.find_first_not_of('\n');
  if (begin != std::string::npos) {
    display_.print(output_.substr(begin, output_.find_last_not_of('\n') + 1 - begin) + "\n");
  }
}

using runner::ProcessEvent;

PytestLister::PytestLister(runner::ProcessPool& machine, const runner::LaunchSpec& command,
                           const TestOptions& options, const runner::HistoryStore& store)
    : machine_(machine), command_(command), options_(options), store_(store) {
  machine_.open_pytest(0, command_);
}

void PytestLister::handle_event(const ProcessEvent& event) {
  switch (event.type) {
    case ProcessEvent::Type::kFiles: take_files(event.names); break;
    case ProcessEvent::Type::kResult:
      (event.process == 0 ? results_ : problems_).emplace_back(event.name, event.report);
      break;
    case ProcessEvent::Type::kFound: take_tests(event); break;
    case ProcessEvent::Type::kComplete: ask(); break;
    case ProcessEvent::Type::kEnded:
    case ProcessEvent::Type::kReturned:
      if (!is_over()) {
        failure_ = event;
      }
      has_ended_ = true;
      break;
    default: break;
  }
}

// Orders the files by their recorded duration, longest first, so that workers start with those.
void PytestLister::take_files(const std::vector<std::string>& files) {
  std::map<std::string, Duration> lengths;
  for (const auto& [name, history] : store_.tests_of(suite_of(options_))) {
    Duration& length = lengths[name.substr(0, name.find("::"))];
    length = length + history.mean;
  }
  files_ = files_of_shard(files, options_);
  std::stable_sort(files_.begin(), files_.end(), [&](const std::string& a, const std::string& b) {
    return lengths[a] > lengths[b];
  });
  has_files_ = true;
  ask();
}

void PytestLister::ask() {
  if (next_ == files_.size()) {
    machine_.quit();
    return;
  }
  runner::TestProcessSpec process;
  process.kind = runner::ProcessKind::kPytest;
  process.command = command_;
  process.command.time_limit = {};
  process.file = files_[next_++];
  process.id = static_cast<uint32_t>(next_);
  process.only_lists = true;
  is_listing_ = true;
  machine_.start(process);
}

void PytestLister::take_tests(const ProcessEvent& event) {
  const std::string& file = files_[event.process - 1];
  is_listing_ = false;
  if (event.names.empty() && !problems_.empty()) {
    // pytest found no tests, because importing the file failed or the whole module is skipped.
    // Submit the file anyway, so that the failure or skip appears in the run's results.
    tasks_.push_back(plan_pytest_file(file, options_, false));
    problems_.clear();
  }
  if (!options_.divides && !event.names.empty()) {
    FleetTask& task = tasks_.emplace_back(plan_pytest_file(file, options_, true));
    task.tests = event.names;
    for (const std::string& name : event.names) {
      const runner::TestHistory* const history = store_.find(suite_of(options_), name);
      task.task.expected = task.task.expected + (history == nullptr ? Duration() : history->mean);
    }
    problems_.clear();  // the worker imports the file too, and reports the same problems
    return;
  }
  std::move(problems_.begin(), problems_.end(), std::back_inserter(results_));
  problems_.clear();
  std::vector<FleetTask> more = plan_pytest(file, event.names, event.groups, options_);
  for (FleetTask& task : more) {
    const runner::TestHistory* const history = store_.find(suite_of(options_), task.task.name);
    task.task.expected = history == nullptr ? Duration() : history->mean;
    tasks_.push_back(std::move(task));
  }
}

}  // namespace quorate::worker
