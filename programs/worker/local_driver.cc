// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/local_driver.h"

#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <utility>

#include "base/format.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/process_pool.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "programs/worker/pytest_controller.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {
namespace {

using runner::ProcessEvent;
using runner::ProcessPool;

// Time between asking tests to stop and killing them.
constexpr Duration kKillDelay = Duration::seconds(3);
constexpr int kPytestUsageExitCode = 4;  // pytest's exit code for a usage error

class LocalDriver {
 public:
  LocalDriver(runner::LocalRun& run, Terminal& terminal, const DriverOptions& options)
      : run_(run),
        options_(options),
        started_at_(ProcessPool::now()),
        display_(run, terminal, started_at_),
        pool_(pool_options(), [this](const ProcessEvent& event) { handle_event(event); }),
        deadline_(options.deadline == Duration() ? Instant::never()
                                                 : started_at_ + options.deadline) {}

  DriverResult run() {
    if (options_.pytest_command) {
      if (const std::optional<TestExitCode> exit = start_pytest()) {
        return {*exit, started_at_, ProcessPool::now() - started_at_};
      }
    } else {
      display_.open();
    }
    do {
      for (start_all(); !run_.is_finished(); start_all()) {
        step();
      }
      pool_.quit_pytest();
      while (!pool_.is_idle()) {
        step();
      }
    } while (rerun_unconfirmed());
    run_.record_not_run();
    close_pytest();
    const Instant end = ProcessPool::now();
    if (exit_code_ != TestExitCode::kUsage && exit_code_ != TestExitCode::kInfrastructure) {
      display_.close(end);
    }
    const bool ran_to_completion = exit_code_ == TestExitCode::kPassed;
    return {ran_to_completion ? exit_code_for(run_) : exit_code_, started_at_, end - started_at_,
            ran_to_completion};
  }

 private:
  // Starts the pytest processes. Returns an exit code if the run must end without running tests.
  std::optional<TestExitCode> start_pytest() {
    pytest_controller_.emplace(
        PytestController::Options{*options_.pytest_command, pool_options().pytest, false,
                                  options_.splits_files, deadline_, options_.is_single_process},
        signals_, display_);
    if (const std::optional<TestExitCode> exit = pytest_controller_->open()) {
      return exit;
    }
    runner::LaunchSpec command = *options_.pytest_command;
    command.environment.push_back(pytest_controller_->env_variable());
    run_.expect_files(true);
    for (uint32_t slot = 0; slot < run_.slots(); ++slot) {
      pool_.start_pytest(slot, command);
    }
    return std::nullopt;
  }

  // If a pytest process died before its session finished, its passed tests are unconfirmed: the
  // teardown of their fixtures might still have failed. This function schedules those tests again,
  // and returns true if it scheduled any.
  bool rerun_unconfirmed() {
    if (!pytest_controller_ || exit_code_ != TestExitCode::kPassed ||
        exit_code_for(run_) != TestExitCode::kPassed) {
      return false;
    }
    const std::vector<std::string> tests =
        pytest_controller_->find_unconfirmed_tests(run_.ledger());
    if (tests.empty()) {
      return false;
    }
    if (++reruns_ > runner::kLostSessionRerunsMax) {
      run_.add_result(std::string(runner::kPytestSession),
                      runner::lost_session_report(tests.size()));
      return false;
    }
    display_.print(runner::rerun_message(tests.size()));
    run_.rerun_tests(tests);
    return true;
  }

  void close_pytest() {
    if (!pytest_controller_ || exit_code_ != TestExitCode::kPassed) {
      return;
    }
    exit_code_ = pytest_controller_->close(run_.ledger()).value_or(exit_code_);
    if (pytest_controller_->failure()) {
      run_.add_result(std::string(runner::kPytestSession), *pytest_controller_->failure());
      update_display(ProcessPool::now());
    }
  }

  [[nodiscard]] runner::ProcessPoolOptions pool_options() const {
    runner::ProcessPoolOptions pool_options;
    pool_options.environment = system::inherited_environment();
    pool_options.folder = options_.folder;
    pool_options.signals = &signals_;
    pool_options.pytest.workers = run_.slots();
    pool_options.pytest.imports_all_files = options_.imports_all_files;
    // If retries are enabled, pytest must not apply the --fail-fast limit itself, because a test
    // that has failed may still pass on a retry.
    pool_options.pytest.failures_max = run_.has_retries() ? 0 : run_.failures_max();
    pool_options.pytest.folder = options_.folder;
    pool_options.pytest.run_id = str_format("{}-{}", getpid(), started_at_.nanos());
    return pool_options;
  }

  void start_all() {
    while (auto process = run_.next_process()) {
      if (pytest_controller_) {
        process->command.environment.push_back(pytest_controller_->env_variable());
      }
      pool_.start(*process);
    }
    pool_.tear_down_fixtures();
  }

  void step() {
    update_display(ProcessPool::now());
    pool_.run_once(std::min({display_.next_redraw_at(), deadline_, kill_at_}));
    for (const uint32_t process : run_.drain_released_processes()) {
      pool_.kill_descendants(process);
    }
    if (run_.is_stopped() && !std::exchange(has_stopped_, true)) {
      pool_.skip_remaining_tests();
    }
    handle_signals();
    enforce_deadlines(ProcessPool::now());
    update_display(ProcessPool::now());
  }

  void handle_event(const ProcessEvent& event) {
    // run_ handles the events that concern a test or a test file. The other events have
    // `process_id` 0 and are handled here. One example is pytest reporting which test files it has
    // found.
    if (event.process_id != 0) {
      run_.handle(event);
    } else if (event.type == ProcessEvent::Type::kFilesFound && !has_found_test_files_) {
      has_found_test_files_ = true;
      options_.on_files(event.names);
      run_.expect_files(false);
      display_.open();
    } else if (event.type == ProcessEvent::Type::kResult) {
      run_.add_result(event.name, event.report);
    } else if (event.type == ProcessEvent::Type::kSessionLog) {
      pytest_controller_->add_log(event.name);
    } else if (event.type == ProcessEvent::Type::kProcessExited) {
      handle_pytest_exit(event);
    }
  }

  // Handles a pytest process that exited while it was not running a test file.
  void handle_pytest_exit(const ProcessEvent& event) {
    if (!has_found_test_files_ && exit_code_ == TestExitCode::kPassed) {
      if (!runner::find_single_process_fallback(options_.folder)) {
        display_.print(
            str_format("{}{}\nquorate: pytest ended with {} while it collected the tests\n",
                       event.report.message, event.report.output, describe(event.process_exit)));
      }
      exit_code_ = event.process_exit.exit_code == kPytestUsageExitCode
                       ? TestExitCode::kUsage
                       : TestExitCode::kInfrastructure;
      run_.interrupt();
      pool_.signal(SIGTERM);
      kill_at_ = ProcessPool::now() + kKillDelay;
    }
    std::optional<runner::AttemptReport> failure = runner::session_failure_report(event);
    if (failure && kill_at_ == Instant::never()) {
      run_.add_result(std::string(runner::kPytestSession), std::move(*failure));
    }
  }

  void update_display(Instant now) { display_.show(now, run_.drain_updates()); }

  void handle_signals() {
    for (const int number : signals_.drain()) {
      if (kill_at_ != Instant::never()) {
        pool_.signal(SIGKILL);  // a second signal ends the grace period
        continue;
      }
      const std::string tests = runner::humanize(run_.running().size(), "test");
      display_.print(str_format("Stopping {}{}", tests,
                                number == SIGINT ? ". Press Ctrl-C again to kill them.\n" : ".\n"));
      stop(number, TestExitCode::kInterrupted);
    }
  }

  void enforce_deadlines(Instant now) {
    if (now >= deadline_) {
      display_.print("The run has reached its time limit.\n");
      deadline_ = Instant::never();
      stop(SIGINT, TestExitCode::kDeadline);
    }
    if (now >= kill_at_) {
      pool_.signal(SIGKILL);
      kill_at_ = now + kKillDelay;
    }
  }

  void stop(int signal, TestExitCode exit_code) {
    exit_code_ = exit_code;
    run_.interrupt();
    pool_.signal(signal);
    kill_at_ = ProcessPool::now() + kKillDelay;
  }

  runner::LocalRun& run_;
  const DriverOptions& options_;
  const Instant started_at_;
  ProgressDisplay display_;
  system::StopSignal signals_;
  ProcessPool pool_;
  std::optional<PytestController> pytest_controller_;
  Instant deadline_;
  Instant kill_at_ = Instant::never();  // when the grace period of stopped tests ends
  TestExitCode exit_code_ = TestExitCode::kPassed;
  int reruns_ = 0;
  bool has_found_test_files_ = false;
  bool has_stopped_ = false;
};

}  // namespace

TestExitCode exit_code_for(const runner::RunProgressView& run) {
  switch (runner::compute_run_verdict(run)) {
    case runner::RunVerdict::kPassed: return TestExitCode::kPassed;
    case runner::RunVerdict::kFailed: return TestExitCode::kFailed;
    case runner::RunVerdict::kEmpty: return TestExitCode::kUsage;
    case runner::RunVerdict::kIncomplete: break;
  }
  return TestExitCode::kInfrastructure;
}

DriverResult run_local_tests(runner::LocalRun& run, Terminal& terminal,
                             const DriverOptions& options) {
  return LocalDriver(run, terminal, options).run();
}

}  // namespace quorate::worker
