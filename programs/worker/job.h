// SPDX-License-Identifier: Apache-2.0
// Job: what a worker has leased at one time, from its payloads to the results that it reports.
//
// Tasks with the same token are one job: the cluster expects them to run one after the other.
//
// A job that is a single command, such as that of `quorate exec`, is one process, and the report of
// that process is its result. Any other job has a Run of its own, the planner that `quorate test`
// uses on a single machine. So a crash in a process with several tests means the same everywhere:
// one test has crashed, and the others run again.
//
// A job has no input and output of its own: next_process() returns the next process, and handle()
// receives its events.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/runner/plan/run.h"
#include "programs/worker/calls.h"
#include "programs/worker/payload.h"

namespace quorate::worker {

class Job {
 public:
  // `leases`: at least one. `environment` is added to that of each process.
  Job(const tasks::Shared& shared, std::vector<tasks::Lease> leases,
      const std::vector<std::string>& environment);

  // Returns nothing if no process can start now.
  [[nodiscard]] std::optional<runner::Process> next_process();
  void handle(const runner::Event& event);
  // Returns the ended processes whose descendants no test needs any more.
  [[nodiscard]] std::vector<uint32_t> take_released();

  // The cluster does not want this attempt any more. Returns whether it wants none of the job.
  bool forget(const std::string& attempt);
  [[nodiscard]] std::vector<std::string> forgotten() const;
  // Its processes are being ended.
  void interrupt();
  // Returns the tool's error if this machine cannot run any task of the run. The job then has no
  // more results, and give_up() names the attempts that must run elsewhere.
  [[nodiscard]] const std::optional<runner::Report>& defect() const { return defect_; }
  [[nodiscard]] std::vector<std::string> give_up();
  // This machine cannot run it.
  void refuse(const std::string& why);
  [[nodiscard]] bool is_over() const { return run_ ? run_->is_over() : !command_ && !is_running_; }
  // Returns the final results that were not returned before. `output_size`: what all processes have
  // written.
  [[nodiscard]] std::vector<tasks::TaskResult> take_results(Instant now, uint64_t output_size);

  // "3-4711": the run and the token.
  [[nodiscard]] const std::string& batch() const { return batch_; }
  [[nodiscard]] std::string run_number() const { return batch_.substr(0, batch_.find('-')); }
  [[nodiscard]] const tasks::Shared& shared() const { return shared_; }
  [[nodiscard]] bool separates_errors() const;
  [[nodiscard]] const std::vector<runner::ResourceGroup>& resources() const;

 private:
  struct Task {
    tasks::Lease lease;
    tasks::Payload payload;
    std::string error;                       // of the payload
    std::optional<runner::RecordId> record;  // not of pytest, and not with many results
    bool is_reported = false;
    bool is_forgotten = false;
  };

  [[nodiscard]] bool is_one_command() const;
  [[nodiscard]] runner::Command command_of(const Task& task) const;
  void handle_command(const runner::Event& event);
  [[nodiscard]] runner::RunOptions run_options() const;
  [[nodiscard]] runner::Command complete(runner::Command command) const;
  void add_all();
  void add_test(Task& task);
  void add_group(const Task& task);
  [[nodiscard]] const runner::Record* record_of(const Task& task) const;
  [[nodiscard]] std::optional<tasks::TaskResult> result_of(const Task& task, Instant now) const;
  [[nodiscard]] tasks::TaskResult whole_result(const Task& task, Instant now) const;
  [[nodiscard]] tasks::TaskResult single_result(const Task& task,
                                                const runner::Report& report) const;

  const tasks::Shared shared_;
  const std::vector<std::string> environment_;
  const std::string batch_;
  std::vector<Task> tasks_;
  std::optional<runner::Report> defect_;
  Instant began_;

  // These are used if the job is one command.
  std::optional<runner::Process> command_;  // until it starts
  bool is_running_ = false;
  std::optional<runner::Report> report_;  // it counts when the process has ended

  // These are used for any other job.
  std::unique_ptr<runner::Run> run_;
  std::vector<runner::Command> programs_;
};

}  // namespace quorate::worker
