// SPDX-License-Identifier: Apache-2.0
// Job: runs SQL scripts from their sources to their sinks, on the calling thread. It is the loop
// that decides when its Dataflow reads and flushes, and when a checkpoint begins.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>

#include "programs/stream/job/dataflow.h"
#include "programs/stream/job/job_checkpoints.h"
#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

class Job {
 public:
  // Plans the scripts. If `engine` is null, the job opens one.
  [[nodiscard]] static Result<std::unique_ptr<Job>> make(
      JobSpec spec, std::unique_ptr<kernel::Engine> engine = nullptr);

  // Sets the number of reader threads (reader_pool.h). With 1, the thread that calls run() does the
  // reading. Must be called before run().
  void set_reader_count(size_t count) { reader_count_ = count; }
  // Enables checkpoints at the interval `interval`, and makes the job resume from the newest one.
  // Call it before run().
  void enable_checkpoints(std::unique_ptr<CheckpointStorage> storage,
                          std::chrono::milliseconds interval) {
    checkpoints_.emplace(dataflow_, std::move(storage), interval,
                         stall_detector_.add_activity().add_step("the storage of its checkpoints"));
  }
  // Runs until all sources have ended.
  [[nodiscard]] Status run();
  // Returns true if run() has failed because the script cannot continue from the checkpoint.
  [[nodiscard]] bool is_refused() const { return is_refused_; }
  // Writes the state of a checkpoint to Parquet files in the directory, one per stateful operator.
  // Call it instead of run().
  [[nodiscard]] Status export_state(const StoredCheckpoint& checkpoint,
                                    const std::string& directory);

  [[nodiscard]] const JobPlan& plan() const { return plan_; }
  [[nodiscard]] const Dataflow& dataflow() const { return dataflow_; }
  // Returns the number, size and duration of checkpoints. All are zero if checkpoints are disabled.
  [[nodiscard]] CheckpointCosts checkpoint_costs() const {
    return checkpoints_ ? checkpoints_->checkpointer().costs() : CheckpointCosts();
  }
  // The next two functions may be called on any thread while the job runs.
  // Returns the step that the job waits for if it makes no progress, and otherwise "".
  [[nodiscard]] std::string stalled_step() const {
    return stall_detector_.stalled_step(Activity::Clock::now());
  }
  // The latency is measured only if checkpoints are enabled.
  [[nodiscard]] LatencyPercentiles latency() const { return dataflow_.latency().percentiles(); }

 private:
  explicit Job(JobSpec spec) : plan_(std::move(spec), stall_detector_.add_activity()) {}

  // Opens the sources and sinks, and restores the newest checkpoint, if there is one.
  [[nodiscard]] Status start();
  [[nodiscard]] Status publish_sink_versions();
  [[nodiscard]] Status read_all();
  [[nodiscard]] Status read_in_parallel();
  [[nodiscard]] Status finish();
  // Continues closing large windows, which is done in small steps so that the input does not stall.
  // If `source` has rows waiting, each query runs at most one step. Otherwise steps run until rows
  // arrive. If `source` is null, all remaining steps run.
  [[nodiscard]] Status emit_pending_output(const Source* source);
  [[nodiscard]] Status flush_deferred();
  // If a micro-batch is due, makes the operators process the rows that they have buffered
  // (operators/mini_batch.h). Set `would_be_visible` if the results would become visible right
  // away; the micro-batch then runs sooner.
  [[nodiscard]] Status run_mini_batch(bool would_be_visible);
  [[nodiscard]] Status maybe_checkpoint(bool is_last);

  StallDetector stall_detector_;  // shared with the reader threads
  JobPlan plan_;
  Dataflow dataflow_{plan_};
  std::optional<JobCheckpoints> checkpoints_;
  size_t reader_count_ = 1;
  bool is_refused_ = false;
  // emit_pending_output() emits the results of a large window in steps. While input rows are
  // waiting, the next step does not start before this time, so that the job can read those rows.
  std::chrono::steady_clock::time_point next_emit_at_;
  std::chrono::steady_clock::time_point last_mini_batch_at_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::duration mini_batch_duration_ = {};
};

}  // namespace quorate::stream
