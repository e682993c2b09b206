// SPDX-License-Identifier: Apache-2.0
// The two auxiliary pytest processes on the client. Neither of them runs tests.
//
// PytestController runs a pytest process that prepares the configuration for the processes that run
// tests, and checks the session as a whole after they have ended. Its Python side is
// quorate_controller.py. PytestLister collects the tests for a run on a cluster.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "programs/runner/plan/ledger.h"
#include "programs/runner/process_pool.h"
#include "programs/runner/store.h"
#include "programs/system/stop_signal.h"
#include "programs/worker/fleet_plan.h"
#include "programs/worker/local_driver.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {

class PytestController {
 public:
  struct Options {
    runner::LaunchSpec command;
    runner::PytestOptions pytest;
    bool is_remote = false;     // the tests run on a cluster
    bool splits_files = false;  // the tests of a file may run in different processes
    Instant deadline = Instant::never();
    // Only prepare a run in a single pytest process (runner::SingleProcessFallback).
    bool is_single_process = false;
  };

  PytestController(Options options, system::StopSignal& signals, ProgressDisplay& display);

  // Waits until pytest is configured. Returns an exit code if no tests will run, because the
  // command line is invalid or only asks for a listing.
  [[nodiscard]] std::optional<TestExitCode> open();
  // Each pytest worker sends a log at the end of its session, with its test reports, warnings and
  // coverage data. This stores one such log for the final report.
  void add_log(std::string_view log) { logs_.append(log).append("\n"); }
  // Returns the tests that did not fail, but whose pytest process ended without sending its session
  // log. Their fixture teardown may have failed unnoticed, so they must run again. This function
  // waits for the controller's pytest process to list these tests. If the run is stopped during the
  // wait, the result is empty, and close() returns the exit code.
  [[nodiscard]] std::vector<std::string> find_unconfirmed_tests(const runner::TestLedger& ledger);
  // Passes the results to pytest and waits until it has written its reports and run its final
  // checks. Returns an exit code if that was cut short, for example by a signal or the deadline.
  [[nodiscard]] std::optional<TestExitCode> close(const runner::TestLedger& ledger);

  // Valid after open(): the environment variable ("NAME=value") that passes the prepared pytest
  // configuration to each worker process.
  [[nodiscard]] const std::string& env_variable() const { return env_variable_; }
  // Valid after open(): the directory of the project's pytest configuration, or "".
  [[nodiscard]] const std::string& root() const { return root_; }
  // Valid after close(). Set if pytest exited with an error although no test failed, for example
  // because a plugin's final check failed.
  [[nodiscard]] const std::optional<runner::AttemptReport>& failure() const { return failure_; }

 private:
  [[nodiscard]] runner::ProcessPoolOptions pool_options();
  void handle_event(const runner::ProcessEvent& event);
  void write_results(const runner::TestLedger& ledger);
  void wait(const std::function<bool()>& is_done);
  void print_output();

  const Options options_;
  system::StopSignal& signals_;
  ProgressDisplay& display_;
  std::string env_variable_;
  std::string root_;
  std::string logs_;
  std::string output_;
  std::optional<std::vector<std::string>> unconfirmed_tests_;
  std::optional<TestExitCode> stop_code_;  // set by a signal, the deadline or a full disk
  std::optional<runner::ProcessEvent> exit_event_;
  std::optional<runner::AttemptReport> failure_;
  runner::ProcessPool pool_;
};

// Collects the tests of a project file by file in one local pytest process, so that the cluster can
// run the tests of one file while the next is being imported.
class PytestLister {
 public:
  // Starts the process. `pool`, `options` and `store` must outlive the lister.
  PytestLister(runner::ProcessPool& pool, const runner::LaunchSpec& command,
               const TestOptions& options, const runner::HistoryStore& store);

  void handle_event(const runner::ProcessEvent& event);

  // These two functions return what was found since the last call: the tasks to submit, and the
  // results that arose while collecting, such as an import error.
  [[nodiscard]] std::vector<FleetTask> drain_tasks() { return std::exchange(tasks_, {}); }
  [[nodiscard]] std::vector<std::pair<std::string, runner::AttemptReport>> drain_results() {
    return std::exchange(results_, {});
  }
  [[nodiscard]] bool has_files() const { return has_files_; }
  [[nodiscard]] size_t file_count() const { return files_.size(); }
  [[nodiscard]] size_t files_done() const { return next_file_index_ - (is_listing_ ? 1 : 0); }
  // Returns the files whose tests are not known yet.
  [[nodiscard]] std::vector<std::string> remaining_files() const {
    return {files_.begin() + static_cast<ptrdiff_t>(files_done()), files_.end()};
  }
  [[nodiscard]] bool is_finished() const {
    return has_ended_ || (has_files_ && next_file_index_ == files_.size() && !is_listing_);
  }
  // Says how the pytest process exited, if it did so before it had collected all tests.
  [[nodiscard]] const std::optional<runner::ProcessEvent>& failure() const { return failure_; }

 private:
  void handle_files_found(const std::vector<std::string>& files);
  void handle_tests_found(const runner::ProcessEvent& event);
  void collect_next_file();

  runner::ProcessPool& pool_;
  const runner::LaunchSpec command_;
  const TestOptions& options_;
  const runner::HistoryStore& store_;
  std::vector<std::string> files_;
  size_t next_file_index_ = 0;  // index of the next file to collect
  bool is_listing_ = false;
  bool has_files_ = false;
  bool has_ended_ = false;
  // Errors and skips that pytest reported while collecting the current file.
  std::vector<std::pair<std::string, runner::AttemptReport>> collection_reports_;
  std::vector<FleetTask> tasks_;
  std::vector<std::pair<std::string, runner::AttemptReport>> results_;
  std::optional<runner::ProcessEvent> failure_;
};

}  // namespace quorate::worker
