// SPDX-License-Identifier: Apache-2.0
// Job: what a worker has leased at one time, from its payloads to the results that it reports.
//
// Tasks with the same token are one job: the cluster expects them to run one after the other. Short
// tests of one program share a process. A job has a plan of its own, the same that `quorate test`
// uses on a single machine. So a crash in the middle of a process means the same everywhere: one
// test has crashed, and the others run again.
//
// A job has no input and output of its own: take() names the next process, handle() takes in what
// happened to it.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "engine/runner/plan/run.h"
#include "engine/worker/calls.h"
#include "engine/worker/payload.h"

namespace quorate::worker {

class Job {
 public:
  // `leases`: at least one. `environment` is added to that of each process.
  Job(const tasks::Shared& shared, std::vector<tasks::Lease> leases,
      const std::vector<std::string>& environment);

  // Returns nothing if no process can start now.
  [[nodiscard]] std::optional<runner::Work> take();
  void handle(const runner::Event& event);
  // Returns the works whose left-over processes no test needs any more.
  [[nodiscard]] std::vector<uint32_t> take_released() { return run_->take_released(); }

  // The cluster does not want this attempt any more. Returns whether it wants none of the job.
  bool forget(const std::string& attempt);
  [[nodiscard]] std::vector<std::string> forgotten() const;
  // Its processes are being ended.
  void interrupt() { run_->interrupt(); }
  // Returns the tool's error if this machine cannot run any task of the run. The job then has no
  // more results, and give_up() names the attempts that must run elsewhere.
  [[nodiscard]] const std::optional<runner::Report>& defect() const { return defect_; }
  [[nodiscard]] std::vector<std::string> give_up();
  // This machine cannot run it.
  void refuse(const std::string& why);
  [[nodiscard]] bool is_over() const { return run_->is_over(); }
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
  struct Part {
    tasks::Lease lease;
    tasks::Payload payload;
    std::string error;                   // of the payload
    std::optional<runner::TestId> test;  // not of pytest, and not with many results
    bool is_reported = false;
    bool is_forgotten = false;
  };

  [[nodiscard]] runner::RunOptions run_options() const;
  [[nodiscard]] runner::Command complete(runner::Command command) const;
  void add_all();
  void add_test(Part& part);
  void add_group(const Part& part);
  [[nodiscard]] const runner::Record* record_of(const Part& part) const;
  [[nodiscard]] std::optional<tasks::TaskResult> result_of(const Part& part, Instant now) const;
  [[nodiscard]] tasks::TaskResult whole_result(const Part& part, Instant now) const;
  [[nodiscard]] tasks::TaskResult single_result(const Part& part,
                                                const runner::Attempt& attempt) const;

  const tasks::Shared shared_;
  const std::vector<std::string> environment_;
  const std::string batch_;
  std::vector<Part> parts_;
  std::vector<runner::Command> programs_;
  std::unique_ptr<runner::Run> run_;
  std::optional<runner::Report> defect_;
  Instant began_;
};

}  // namespace quorate::worker
