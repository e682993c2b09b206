// SPDX-License-Identifier: Apache-2.0
// PytestController: the pytest process on the client that runs no test. It configures the workers
// before they start, and checks the whole session when they have ended. The Python side is
// quorate_controller.py.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "programs/runner/machine.h"
#include "programs/runner/plan/ledger.h"
#include "programs/runner/store.h"
#include "programs/worker/drive.h"
#include "programs/worker/fleet_plan.h"
#include "programs/worker/terminal.h"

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

// PytestLister: asks one pytest process on this machine for the tests of a project, file by file.
// Workers of a cluster run the tests of the first file while the next one is being imported.

class PytestLister {
 public:
  // Starts the process. All must outlive the lister.
  PytestLister(runner::Machine& machine, const runner::Command& command, const TestOptions& options,
               const runner::Store& store);

  // Handles an event of the machine.
  void handle_event(const runner::Event& event);

  // Returns what was found since the last call: tasks, and tests whose results are known already.
  [[nodiscard]] std::vector<FleetTask> take_tasks() { return std::exchange(tasks_, {}); }
  [[nodiscard]] std::vector<std::pair<std::string, runner::Report>> take_results() {
    return std::exchange(results_, {});
  }
  [[nodiscard]] bool has_files() const { return has_files_; }
  [[nodiscard]] size_t files() const { return files_.size(); }
  [[nodiscard]] size_t files_done() const { return next_ - (is_listing_ ? 1 : 0); }
  // Returns the files whose tests are not known yet.
  [[nodiscard]] std::vector<std::string> rest() const {
    return {files_.begin() + static_cast<ptrdiff_t>(files_done()), files_.end()};
  }
  [[nodiscard]] bool is_over() const {
    return has_ended_ || (has_files_ && next_ == files_.size() && !is_listing_);
  }
  // Returns how the process ended, if it ended before it had named all tests.
  [[nodiscard]] const std::optional<runner::Event>& failure() const { return failure_; }

 private:
  void take_files(const std::vector<std::string>& files);
  void take_tests(const runner::Event& event);
  void ask();

  runner::Machine& machine_;
  const runner::Command command_;
  const TestOptions& options_;
  const runner::Store& store_;
  std::vector<std::string> files_;
  size_t next_ = 0;  // the file to ask for next
  bool is_listing_ = false;
  bool has_files_ = false;
  bool has_ended_ = false;
  std::vector<std::pair<std::string, runner::Report>> problems_;  // of the current file
  std::vector<FleetTask> tasks_;
  std::vector<std::pair<std::string, runner::Report>> results_;
  std::optional<runner::Event> failure_;
};

}  // namespace quorate::cli
