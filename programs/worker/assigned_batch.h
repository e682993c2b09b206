// SPDX-License-Identifier: Apache-2.0
// AssignedBatch: a batch of tasks that the cluster has assigned to this worker. It decides which
// processes to start for the tasks, and builds the results that the worker reports.
//
// Tasks that the cluster leased together have the same token, the last part of the attempt ID
// RUN-TASK-TOKEN. They form one job, and the cluster expects them to run sequentially.
//
// A job with a single command, as from `quorate exec`, is one process whose report is the result.
// Any other job uses a runner::LocalRun, the planner that `quorate test` uses on a single machine.
// A crash of a process with several tests is therefore handled identically everywhere: one test is
// marked as crashed, and the others run again.
//
// A job does no I/O: next_process() returns the next process to start, and handle() receives its
// events.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/runner/plan/run.h"
#include "programs/worker/payload.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

class AssignedBatch {
 public:
  // `environment` is added to the environment of each process.
  // REQUIRES: `leases` is not empty.
  AssignedBatch(const RunPayload& run_payload, std::vector<Lease> leases,
                const std::vector<std::string>& environment);

  // Returns nullopt if no process can start now.
  [[nodiscard]] std::optional<runner::TestProcessSpec> next_process();
  void handle(const runner::ProcessEvent& event);
  // Returns the IDs of exited processes whose background children may now be killed. A fixture's
  // setup may start a server, for example, which must live until the tests that use it have ended.
  [[nodiscard]] std::vector<uint32_t> drain_released_processes();

  // Drops an attempt that the cluster has cancelled, so that no result is produced for it. Returns
  // true if it was the job's last unfinished attempt; the caller then stops the job's processes.
  bool cancel_attempt(const std::string& attempt);
  [[nodiscard]] std::vector<std::string> cancelled_attempts() const;
  // Starts no more processes. The caller stops those that are running.
  void interrupt();
  // Returns an error report if this machine turned out to be unable to run the tests, for example
  // because pytest does not start. The caller then calls abandon_unfinished(), which returns the
  // unfinished attempts so that other workers can run them.
  [[nodiscard]] const std::optional<runner::AttemptReport>& machine_error() const {
    return machine_error_;
  }
  [[nodiscard]] std::vector<std::string> abandon_unfinished();
  // Fails all tasks of the job with the message `reason`.
  void fail_all(const std::string& reason);
  [[nodiscard]] bool is_finished() const {
    return local_run_ ? local_run_->is_finished() : !command_ && !is_running_;
  }
  // Returns the final results that were not returned before. `output_size` is the number of bytes
  // that the job's processes have written.
  [[nodiscard]] std::vector<TaskResult> drain_results(Instant now, uint64_t output_size);

  // Returns the job's ID, which consists of the run number and the lease token, such as "3-4711".
  [[nodiscard]] const std::string& batch_id() const { return batch_id_; }
  [[nodiscard]] std::string run_number() const { return batch_id_.substr(0, batch_id_.find('-')); }
  [[nodiscard]] const RunPayload& run_payload() const { return run_payload_; }
  [[nodiscard]] bool separates_stderr() const;
  [[nodiscard]] const std::vector<runner::RequirementGroup>& resources() const;

 private:
  struct Task {
    Lease lease;
    TaskPayload payload;
    std::string error;  // why the task cannot run, if not empty
    // The index of the test's record in local_run_. Unset for pytest tasks and for groups of tests.
    std::optional<runner::RecordId> record;
    bool is_reported = false;
    bool is_cancelled = false;
  };

  [[nodiscard]] bool is_single_command() const;
  [[nodiscard]] runner::LaunchSpec command_of(const Task& task) const;
  void handle_command(const runner::ProcessEvent& event);
  [[nodiscard]] runner::RunOptions run_options() const;
  [[nodiscard]] runner::LaunchSpec with_run_settings(runner::LaunchSpec command) const;
  void add_all_tasks();
  void add_test(Task& task);
  void add_group(const Task& task);
  [[nodiscard]] const runner::TestResultRecord* record_of(const Task& task) const;
  [[nodiscard]] std::optional<TaskResult> result_of(const Task& task, Instant now) const;
  [[nodiscard]] TaskResult combined_result(const Task& task, Instant now) const;
  [[nodiscard]] TaskResult single_result(const Task& task,
                                         const runner::AttemptReport& report) const;

  const RunPayload run_payload_;
  const std::vector<std::string> environment_;
  const std::string batch_id_;
  std::vector<Task> tasks_;
  std::optional<runner::AttemptReport> machine_error_;
  Instant started_at_;

  // The next three fields are used only if the job is a single command.
  std::optional<runner::TestProcessSpec> command_;  // reset when the process starts
  bool is_running_ = false;
  std::optional<runner::AttemptReport> report_;  // final once the process has exited

  // A job that is a single command does not use the next two fields. `gtest_programs_` lists the
  // job's GoogleTest programs.
  std::unique_ptr<runner::LocalRun> local_run_;
  std::vector<runner::LaunchSpec> gtest_programs_;
};

}  // namespace quorate::worker
