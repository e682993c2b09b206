// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/pytest_controller.h"

#include <csignal>
#include <fstream>
#include <utility>

#include "engine/runner/plan/conclusion.h"
#include "engine/runner/plan/result.h"

namespace quorate::cli {
namespace {

// Translates the exit code of a pytest that has run no test.
TestExit exit_without_tests(const runner::Ending& ending) {
  constexpr TestExit kExits[] = {TestExit::kPassed,         TestExit::kFailed, TestExit::kFailed,
                                 TestExit::kInfrastructure, TestExit::kUsage,  TestExit::kUsage};
  const auto code = static_cast<size_t>(ending.exit_code);
  return ending.signal == 0 && code < std::size(kExits) ? kExits[code] : TestExit::kInfrastructure;
}

}  // namespace

PytestController::PytestController(Options options, runner::Signals& signals, Display& display)
    : options_(std::move(options)),
      signals_(signals),
      display_(display),
      machine_(machine_options(), [this](const runner::Event& event) { take(event); }) {}

runner::MachineOptions PytestController::machine_options() {
  runner::MachineOptions machine;
  machine.environment = runner::inherited_environment();
  machine.environment["QUORATE_PYTEST_CONTROLLER"] =
      std::string(options_.is_remote ? "cluster" : "local") + (options_.divides ? " divide" : "");
  machine.folder = options_.pytest.folder;
  machine.signals = &signals_;
  machine.pytest = options_.pytest;
  machine.on_output = [this](uint32_t, runner::Stream, std::string_view bytes) {
    output_ += bytes;
  };
  return machine;
}

void PytestController::take(const runner::Event& event) {
  if (event.type == runner::Event::Type::kFiles && event.names.size() == 2) {
    variable_ = "QUORATE_PYTEST_START=" + event.names[0];
    root_ = event.names[1];
  } else if (event.type == runner::Event::Type::kEnded) {
    ended_ = event;
  }
}

std::optional<TestExit> PytestController::open() {
  machine_.open_pytest(0, options_.command);
  const std::optional<TestExit> stopped = wait(false);
  if (stopped || !ended_) {
    return stopped;
  }
  output_ += ended_->report.message;
  print_output();
  return exit_without_tests(ended_->ending);
}

std::optional<TestExit> PytestController::close(const runner::Ledger& ledger) {
  const std::pair<const char*, std::string> files[] = {
      {"/logs", std::move(logs_)}, {"/results", runner::json_lines({}, ledger.records())}};
  for (const auto& [name, text] : files) {
    std::ofstream file(options_.pytest.folder + name, std::ios::binary);
    if (!(file << text << std::flush)) {
      display_.print("quorate: cannot write to " + options_.pytest.folder + "\n");
      return TestExit::kInfrastructure;
    }
  }
  machine_.quit();
  if (const std::optional<TestExit> stopped = wait(true)) {
    return stopped;
  }
  print_output();
  if (ledger.failures() == 0 && !ledger.records().empty()) {
    failure_ = runner::failure_of_session(*ended_);
  }
  if (failure_) {
    failure_->message = "no test has failed, but pytest ended with " + describe(ended_->ending);
    failure_->output.clear();  // it was just printed
  }
  return std::nullopt;
}

std::optional<TestExit> PytestController::wait(bool until_end) {
  while (!ended_ && (until_end || variable_.empty())) {
    machine_.turn(options_.deadline);
    const bool is_interrupted = !signals_.take().empty();
    if (is_interrupted || runner::Machine::now() >= options_.deadline) {
      machine_.signal(SIGKILL);
      display_.print(is_interrupted ? "Stopping pytest.\n"
                                    : "The time limit of the run is over.\n");
      return is_interrupted ? TestExit::kInterrupted : TestExit::kDeadline;
    }
  }
  return std::nullopt;
}

void PytestController::print_output() {
  const size_t begin = output_.find_first_not_of('\n');
  if (begin != std::string::npos) {
    display_.print(output_.substr(begin, output_.find_last_not_of('\n') + 1 - begin) + "\n");
  }
}

}  // namespace quorate::cli
