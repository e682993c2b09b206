// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/local_driver.h"

#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <utility>

#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/process_pool.h"
#include "programs/worker/pytest_controller.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {
namespace {

using runner::ProcessEvent;
using runner::ProcessPool;

// Time between asking tests to stop and killing them.
constexpr Duration kKillDelay = Duration::seconds(3);
constexpr int kPytestUsage = 4;  // pytest's exit code for a usage error

class LocalDriver {
 public:
  LocalDriver(runner::LocalRun& run, Terminal& terminal, const DriverOptions& options)
      : run_(run),
        options_(options),
        began_(ProcessPool::now()),
        display_(run, terminal, began_),
        machine_(machine_options(), [this](const ProcessEvent& event) { handle_event(event); }),
        deadline_(options.deadline == Duration() ? Instant::never() : began_ + options.deadline) {}

  DriverResult go() {
    if (options_.pytest) {
      if (const std::optional<TestExitCode> exit = open_pytest()) {
        return {*exit, began_, ProcessPool::now() - began_};
      }
    } else {
      display_.open();
    }
    do {
      for (start_all(); !run_.is_over(); start_all()) {
        step();
      }
      machine_.quit();
      while (!machine_.is_idle()) {
        step();
      }
    } while (repeat_unconfirmed());
    run_.record_rest();
    close_pytest();
    const Instant end = ProcessPool::now();
    if (exit_ != TestExitCode::kUsage && exit_ != TestExitCode::kInfrastructure) {
      display_.close(end);
    }
    const bool has_ended = exit_ == TestExitCode::kPassed;
    return {has_ended ? exit_of(run_) : exit_, began_, end - began_, has_ended};
  }

 private:
  // Starts the pytest processes. Returns an exit code if the run must end without running tests.
  std::optional<TestExitCode> open_pytest() {
    controller_.emplace(PytestController::Options{*options_.pytest, machine_options().pytest, false,
                                                  options_.divides, deadline_, options_.is_plain},
                        signals_, display_);
    if (const std::optional<TestExitCode> exit = controller_->open()) {
      return exit;
    }
    runner::LaunchSpec command = *options_.pytest;
    command.environment.push_back(controller_->variable());
    run_.expect_files(true);
    for (uint32_t slot = 0; slot < run_.slots(); ++slot) {
      machine_.open_pytest(slot, command);
    }
    return std::nullopt;
  }

  // If a pytest process died before its session finished, its passed tests are unconfirmed: the
  // teardown of their fixtures might still have failed. This function schedules those tests again,
  // and returns true if it scheduled any.
  bool repeat_unconfirmed() {
    if (!controller_ || exit_ != TestExitCode::kPassed || exit_of(run_) != TestExitCode::kPassed) {
      return false;
    }
    const std::vector<std::string> tests = controller_->find_unconfirmed(run_.ledger());
    if (tests.empty()) {
      return false;
    }
    if (++repetitions_ > runner::kRepetitionsMax) {
      run_.add_result(std::string(runner::kPytestSession), runner::loss_of_session(tests.size()));
      return false;
    }
    display_.print(runner::repetition_in_words(tests.size()));
    run_.repeat_tests(tests);
    return true;
  }

  void close_pytest() {
    if (!controller_ || exit_ != TestExitCode::kPassed) {
      return;
    }
    exit_ = controller_->close(run_.ledger()).value_or(exit_);
    if (controller_->failure()) {
      run_.add_result(std::string(runner::kPytestSession), *controller_->failure());
      show(ProcessPool::now());
    }
  }

  [[nodiscard]] runner::ProcessPoolOptions machine_options() const {
    runner::ProcessPoolOptions machine;
    machine.environment = runner::inherited_environment();
    machine.folder = options_.folder;
    machine.signals = &signals_;
    machine.pytest.workers = run_.slots();
    machine.pytest.whole = options_.whole;
    // If retries are enabled, pytest must not apply the --fail-fast limit itself, because a test
    // that has failed may still pass on a retry.
    machine.pytest.failures_max = run_.has_retries() ? 0 : run_.failures_max();
    machine.pytest.folder = options_.folder;
    machine.pytest.run = std::to_string(getpid()) + "-" + std::to_string(began_.nanos());
    return machine;
  }

  void start_all() {
    while (auto process = run_.next_process()) {
      if (controller_) {
        process->command.environment.push_back(controller_->variable());
      }
      machine_.start(*process);
    }
    machine_.end_fixtures();
  }

  void step() {
    show(ProcessPool::now());
    machine_.turn(std::min({display_.next(), deadline_, kill_at_}));
    for (const uint32_t process : run_.take_released()) {
      machine_.release(process);
    }
    if (run_.is_stopped() && !std::exchange(has_stopped_, true)) {
      machine_.stop();
    }
    take_signals();
    keep_time(ProcessPool::now());
    show(ProcessPool::now());
  }

  void handle_event(const ProcessEvent& event) {
    // run_ handles the events that concern a test or a test file. The other events have `process` 0
    // and are handled here. One example is pytest reporting which test files it has found.
    if (event.process != 0) {
      run_.handle(event);
    } else if (event.type == ProcessEvent::Type::kFiles && !has_files_) {
      has_files_ = true;
      options_.on_files(event.names);
      run_.expect_files(false);
      display_.open();
    } else if (event.type == ProcessEvent::Type::kResult) {
      run_.add_result(event.name, event.report);
    } else if (event.type == ProcessEvent::Type::kLog) {
      controller_->add_log(event.name);
    } else if (event.type == ProcessEvent::Type::kEnded) {
      take_end_of_pytest(event);
    }
  }

  // Handles a pytest process that exited while it was not running a test file.
  void take_end_of_pytest(const ProcessEvent& event) {
    if (!has_files_ && exit_ == TestExitCode::kPassed) {
      if (!runner::find_plain_run(options_.folder)) {
        display_.print(event.report.message + event.report.output +
                       "\nquorate: pytest ended with " + describe(event.ending) +
                       " while it collected the tests\n");
      }
      exit_ = event.ending.exit_code == kPytestUsage ? TestExitCode::kUsage
                                                     : TestExitCode::kInfrastructure;
      run_.interrupt();
      machine_.signal(SIGTERM);
      kill_at_ = ProcessPool::now() + kKillDelay;
    }
    std::optional<runner::AttemptReport> failure = runner::failure_of_session(event);
    if (failure && kill_at_ == Instant::never()) {
      run_.add_result(std::string(runner::kPytestSession), std::move(*failure));
    }
  }

  void show(Instant now) { display_.show(now, run_.drain_updates()); }

  void take_signals() {
    for (const int number : signals_.drain()) {
      if (kill_at_ != Instant::never()) {
        machine_.signal(SIGKILL);  // a second signal ends the grace period
        continue;
      }
      const std::string tests = runner::in_words(run_.running().size(), "test");
      display_.print("Stopping " + tests +
                     (number == SIGINT ? ". Press Ctrl-C again to kill them.\n" : ".\n"));
      stop(number, TestExitCode::kInterrupted);
    }
  }

  void keep_time(Instant now) {
    if (now >= deadline_) {
      display_.print("The run has reached its time limit.\n");
      deadline_ = Instant::never();
      stop(SIGINT, TestExitCode::kDeadline);
    }
    if (now >= kill_at_) {
      machine_.signal(SIGKILL);
      kill_at_ = now + kKillDelay;
    }
  }

  void stop(int signal, TestExitCode why) {
    exit_ = why;
    run_.interrupt();
    machine_.signal(signal);
    kill_at_ = ProcessPool::now() + kKillDelay;
  }

  runner::LocalRun& run_;
  const DriverOptions& options_;
  const Instant began_;
  ProgressDisplay display_;
  runner::SignalDescriptors signals_;
  ProcessPool machine_;
  std::optional<PytestController> controller_;
  Instant deadline_;
  Instant kill_at_ = Instant::never();  // when the grace period of stopped tests ends
  TestExitCode exit_ = TestExitCode::kPassed;
  int repetitions_ = 0;
  bool has_files_ = false;
  bool has_stopped_ = false;
};

}  // namespace

TestExitCode exit_of(const runner::RunProgressView& run) {
  switch (runner::conclude(run)) {
    case runner::RunVerdict::kPassed: return TestExitCode::kPassed;
    case runner::RunVerdict::kFailed: return TestExitCode::kFailed;
    case runner::RunVerdict::kEmpty: return TestExitCode::kUsage;
    case runner::RunVerdict::kIncomplete: break;
  }
  return TestExitCode::kInfrastructure;
}

DriverResult drive(runner::LocalRun& run, Terminal& terminal, const DriverOptions& options) {
  return LocalDriver(run, terminal, options).go();
}

}  // namespace quorate::worker
