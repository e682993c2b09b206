// SPDX-License-Identifier: Apache-2.0
// PytestController: the pytest process on the client that runs no test. It configures the workers
// before they start, and checks the whole session when they have ended. The Python side is
// quorate_controller.py.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "programs/runner/machine.h"
#include "programs/runner/plan/ledger.h"
#include "programs/worker/display.h"
#include "programs/worker/drive.h"

namespace quorate::cli {

class PytestController {
 public:
  struct Options {
    runner::Command command;
    runner::PytestOptions pytest;
    bool is_remote = false;  // the workers are those of a cluster
    bool divides = false;    // the tests of a file may run in different processes
    Instant deadline = Instant::never();
  };

  PytestController(Options options, runner::Signals& signals, Display& display);

  // Waits until pytest is configured. Returns the exit code if no test is to run, because the
  // command line is wrong or only asks for a list.
  [[nodiscard]] std::optional<TestExit> open();
  // Takes the log of a worker process.
  void add_log(std::string_view log) { logs_.append(log).append("\n"); }
  // Returns the tests without a failure whose process has sent no log. Nobody knows how its session
  // has ended. After an interruption it returns none, and close() has the exit code.
  [[nodiscard]] std::vector<std::string> find_unconfirmed(const runner::Ledger& ledger);
  // Waits for pytest's reports and checks. Returns the exit code if the wait was interrupted.
  [[nodiscard]] std::optional<TestExit> close(const runner::Ledger& ledger);

  // After open(): "NAME=value" for the environment of each worker process.
  [[nodiscard]] const std::string& variable() const { return variable_; }
  // After open(): the folder of the project's configuration; empty if there is none.
  [[nodiscard]] const std::string& root() const { return root_; }
  // After close(): the failure of a check that the results of the tests do not explain.
  [[nodiscard]] const std::optional<runner::Report>& failure() const { return failure_; }

 private:
  [[nodiscard]] runner::MachineOptions machine_options();
  void handle_event(const runner::Event& event);
  void write_results(const runner::Ledger& ledger);
  void wait(const std::function<bool()>& is_done);
  void print_output();

  const Options options_;
  runner::Signals& signals_;
  Display& display_;
  std::string variable_;
  std::string root_;
  std::string logs_;
  std::string output_;
  std::optional<std::vector<std::string>> unconfirmed_;
  std::optional<TestExit> stopped_;  // by a signal, the deadline or a full disk
  std::optional<runner::Event> ended_;
  std::optional<runner::Report> failure_;
  runner::Machine machine_;
};

}  // namespace quorate::cli
