// SPDX-License-Identifier: Apache-2.0
// PytestLister: asks one pytest process on this machine for the tests of a project, file by file.
// Workers of a cluster run the tests of the first file while the next one is being imported.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "programs/runner/machine.h"
#include "programs/runner/store.h"
#include "programs/worker/fleet_plan.h"

namespace quorate::cli {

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
