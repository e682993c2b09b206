// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/pytest_controller.h"

#include <algorithm>
#include <csignal>
#include <fstream>
#include <iterator>
#include <map>
#include <set>
#include <utility>

#include "base/format.h"
#include "programs/runner/plan/result.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "programs/worker/sources.h"

namespace quorate::worker {
namespace {

// Returns the exit code of `quorate test` for the case that pytest exited without running tests.
TestExitCode exit_code_without_tests(const runner::ProcessExit& process_exit) {
  constexpr TestExitCode kPytestExitCodes[] = {TestExitCode::kPassed, TestExitCode::kFailed,
                                               TestExitCode::kFailed, TestExitCode::kInfrastructure,
                                               TestExitCode::kUsage,  TestExitCode::kUsage};
  const auto code = static_cast<size_t>(process_exit.exit_code);
  if (process_exit.signal == 0 && code < std::size(kPytestExitCodes)) {
    return kPytestExitCodes[code];
  }
  return TestExitCode::kInfrastructure;
}

}  // namespace

PytestController::PytestController(Options options, system::StopSignal& signals,
                                   ProgressDisplay& display)
    : options_(std::move(options)),
      signals_(signals),
      display_(display),
      pool_(pool_options(), [this](const runner::ProcessEvent& event) { handle_event(event); }) {}

runner::ProcessPoolOptions PytestController::pool_options() {
  runner::ProcessPoolOptions pool_options;
  pool_options.environment = system::inherited_environment();
  pool_options.environment["QUORATE_PYTEST_CONTROLLER"] =
      std::string(options_.is_remote ? "cluster" : "local") +
      (options_.splits_files ? " divide" : "") + (options_.is_single_process ? " plain" : "");
  pool_options.folder = options_.pytest.folder;
  pool_options.signals = &signals_;
  pool_options.pytest = options_.pytest;
  pool_options.on_output = [this](uint32_t, runner::StdStreamKind, std::string_view bytes) {
    output_ += bytes;
  };
  return pool_options;
}

void PytestController::handle_event(const runner::ProcessEvent& event) {
  // The controller is an extra pytest process that runs no tests (quorate_controller.py). It reuses
  // the kFilesFound event to send two strings instead of file names: the configuration for the
  // pytest workers, and the project's root directory.
  if (event.type == runner::ProcessEvent::Type::kFilesFound && event.names.size() == 2) {
    env_variable_ = "QUORATE_PYTEST_START=" + event.names[0];
    root_ = event.names[1];
  } else if (event.type == runner::ProcessEvent::Type::kTestsCollected) {
    unconfirmed_tests_ = event.names;
  } else if (event.type == runner::ProcessEvent::Type::kProcessExited ||
             event.type == runner::ProcessEvent::Type::kFileNotStarted) {
    exit_event_ = event;
  }
}

std::optional<TestExitCode> PytestController::open() {
  pool_.start_pytest(0, options_.command);
  wait([this] { return !env_variable_.empty(); });
  if (stop_code_ || !exit_event_) {
    return stop_code_;
  }
  output_ += exit_event_->report.message;
  if (!runner::find_single_process_fallback(options_.pytest.folder)) {
    print_output();
  }
  return exit_code_without_tests(exit_event_->process_exit);
}

void PytestController::write_results(const runner::TestLedger& ledger) {
  const std::string results = runner::json_lines({}, ledger.records());
  const std::pair<const char*, std::string_view> files[] = {{"/logs", logs_},
                                                            {"/results", results}};
  for (const auto& [name, text] : files) {
    std::ofstream file(options_.pytest.folder + name, std::ios::binary);
    if (!stop_code_ && !(file << text << std::flush)) {
      display_.print(str_format("quorate: cannot write to {}\n", options_.pytest.folder));
      stop_code_ = TestExitCode::kInfrastructure;
    }
  }
}

std::vector<std::string> PytestController::find_unconfirmed_tests(
    const runner::TestLedger& ledger) {
  write_results(ledger);
  if (stop_code_ || exit_event_) {
    return {};
  }
  runner::TestProcessSpec collect_request;
  collect_request.id = 1;
  collect_request.kind = runner::ProcessKind::kPytest;
  collect_request.collect_only = true;
  pool_.start(collect_request);
  wait([this] { return unconfirmed_tests_.has_value(); });
  return std::exchange(unconfirmed_tests_, {}).value_or(std::vector<std::string>());
}

std::optional<TestExitCode> PytestController::close(const runner::TestLedger& ledger) {
  write_results(ledger);
  pool_.quit_pytest();
  wait([] { return false; });
  if (stop_code_) {
    return stop_code_;
  }
  print_output();
  if (ledger.failures() == 0 && !ledger.records().empty()) {
    failure_ = runner::session_failure_report(*exit_event_);
  }
  if (failure_) {
    failure_->message =
        "no test has failed, but pytest ended with " + describe(exit_event_->process_exit);
    failure_->output.clear();  // print_output() has already shown it
  }
  return std::nullopt;
}

void PytestController::wait(const std::function<bool()>& is_done) {
  while (!exit_event_ && !stop_code_ && !is_done()) {
    pool_.run_once(options_.deadline);
    const bool is_interrupted = !signals_.drain().empty();
    if (is_interrupted || runner::ProcessPool::now() >= options_.deadline) {
      pool_.signal(SIGKILL);
      if (is_interrupted) {
        display_.print("Stopping pytest.\n");
      } else {
        display_.print("The run has reached its time limit.\n");
      }
      stop_code_ = is_interrupted ? TestExitCode::kInterrupted : TestExitCode::kDeadline;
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

PytestLister::PytestLister(runner::ProcessPool& pool, const runner::LaunchSpec& command,
                           const TestOptions& options, const runner::HistoryStore& store)
    : pool_(pool), command_(command), options_(options), store_(store) {
  pool_.start_pytest(0, command_);
}

void PytestLister::handle_event(const ProcessEvent& event) {
  switch (event.type) {
    case ProcessEvent::Type::kFilesFound: handle_files_found(event.names); break;
    case ProcessEvent::Type::kResult:
      (event.process_id == 0 ? results_ : collection_reports_)
          .emplace_back(event.name, event.report);
      break;
    case ProcessEvent::Type::kTestsCollected: handle_tests_found(event); break;
    case ProcessEvent::Type::kFileComplete: collect_next_file(); break;
    case ProcessEvent::Type::kProcessExited:
    case ProcessEvent::Type::kFileNotStarted:
      if (!is_finished()) {
        failure_ = event;
      }
      has_ended_ = true;
      break;
    default: break;
  }
}

// Orders the files by their recorded duration, longest first, so that workers start with those.
void PytestLister::handle_files_found(const std::vector<std::string>& files) {
  std::map<std::string, Duration> durations;
  for (const auto& [name, history] : store_.tests_of(suite_name_of(options_))) {
    Duration& file_duration = durations[name.substr(0, name.find("::"))];
    file_duration = file_duration + history.mean_duration;
  }
  files_ = files_of_shard(files, options_);
  std::stable_sort(files_.begin(), files_.end(), [&](const std::string& a, const std::string& b) {
    return durations[a] > durations[b];
  });
  has_files_ = true;
  collect_next_file();
}

void PytestLister::collect_next_file() {
  if (next_file_index_ == files_.size()) {
    pool_.quit_pytest();
    return;
  }
  runner::TestProcessSpec process;
  process.kind = runner::ProcessKind::kPytest;
  process.command = command_;
  process.command.time_limit = {};
  process.file = files_[next_file_index_++];
  process.id = static_cast<uint32_t>(next_file_index_);
  process.collect_only = true;
  is_listing_ = true;
  pool_.start(process);
}

void PytestLister::handle_tests_found(const ProcessEvent& event) {
  const std::string& file = files_[event.process_id - 1];
  is_listing_ = false;
  if (event.names.empty() && !collection_reports_.empty()) {
    // pytest found no tests, because importing the file failed or the whole module is skipped.
    // Submit the file anyway, so that the failure or skip appears in the run's results.
    tasks_.push_back(plan_pytest_file(file, options_, false));
    collection_reports_.clear();
  }
  if (!options_.splits_files && !event.names.empty()) {
    FleetTask& task = tasks_.emplace_back(plan_pytest_file(file, options_, true));
    task.tests = event.names;
    for (const std::string& name : event.names) {
      const runner::TestHistory* const history = store_.find(suite_name_of(options_), name);
      task.task.expected_duration =
          task.task.expected_duration + (history == nullptr ? Duration() : history->mean_duration);
    }
    collection_reports_.clear();  // the worker imports the file too, and reports the same problems
    return;
  }
  std::move(collection_reports_.begin(), collection_reports_.end(), std::back_inserter(results_));
  collection_reports_.clear();
  std::vector<FleetTask> new_tasks = plan_pytest(file, event.names, event.groups, options_);
  for (FleetTask& task : new_tasks) {
    const runner::TestHistory* const history = store_.find(suite_name_of(options_), task.task.name);
    task.task.expected_duration = history == nullptr ? Duration() : history->mean_duration;
    tasks_.push_back(std::move(task));
  }
}

}  // namespace quorate::worker
