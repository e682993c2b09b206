// SPDX-License-Identifier: Apache-2.0
// Checkpointer: decides when a job takes a checkpoint, and writes it on a background thread while
// the job continues. A barrier is the point between two batches at which the state is captured.
#pragma once

#include <chrono>
#include <functional>
#include <future>
#include <memory>
#include <optional>

#include "programs/stream/checkpoint/checkpoint_storage.h"
#include "programs/stream/metrics/stall_detector.h"

namespace quorate::stream {

// These counters show what checkpoints cost.
struct CheckpointCosts {
  uint64_t count = 0;
  uint64_t bytes = 0;
  uint64_t bytes_max = 0;
  std::chrono::nanoseconds pause = {};  // total time for which processing was paused
  std::chrono::nanoseconds pause_max = {};
  std::chrono::nanoseconds duration = {};  // total time from barrier to completion
  std::chrono::nanoseconds duration_last = {};
  std::chrono::nanoseconds duration_max = {};
};

class Checkpointer {
 public:
  using Clock = std::chrono::steady_clock;

  // The writer thread records its work as `step`.
  Checkpointer(std::unique_ptr<CheckpointStorage> storage, std::chrono::milliseconds interval,
               Activity::Step step)
      : storage_(std::move(storage)), interval_(interval), step_(step) {}
  ~Checkpointer();

  // Returns the newest complete checkpoint. New checkpoints continue its numbering.
  [[nodiscard]] Result<std::optional<StoredCheckpoint>> newest();

  // Returns true if the next checkpoint should begin: the interval has passed, and the previous
  // checkpoint is complete. The first checkpoint does not wait for the interval if the sinks have
  // buffered rows (`has_results`), because only a checkpoint makes those rows visible.
  [[nodiscard]] bool is_due(bool has_results) const {
    return !pending_write_.valid() &&
           (Clock::now() >= next_due_at_ || (costs_.count == 0 && has_results));
  }
  // Returns true if the next checkpoint has been due for a whole interval.
  [[nodiscard]] bool is_overdue() const { return Clock::now() >= next_due_at_ + interval_; }
  // Returns the file name of the next checkpoint. The name of an incremental checkpoint also has
  // the number of the full checkpoint that it builds on; CheckpointChain::add() fills that in
  // later.
  [[nodiscard]] CheckpointName next_name() const {
    return {.attempt = storage_->attempt(), .number = number_ + 1};
  }
  // A callback that serializes the job's state into the checkpoint. It also sets the parts of the
  // file name that say how incremental checkpoints build on each other (CheckpointName). Runs on
  // the writer thread.
  using Serializer = std::function<Status(StoredCheckpoint&)>;
  // Starts a thread that calls `serialize` and then stores the checkpoint. `paused_at` is the time
  // at which the job paused to capture its state. The checkpoint's duration and the interval until
  // the next checkpoint are both measured from that time.
  void begin(StoredCheckpoint checkpoint, Serializer serialize, Clock::time_point paused_at);
  // Returns true if a checkpoint has completed since the last call. With `wait`, first blocks until
  // the checkpoint in flight, if any, is complete.
  [[nodiscard]] Result<bool> poll_completed(bool wait);

  [[nodiscard]] CheckpointStorage& store() const { return *storage_; }
  [[nodiscard]] const CheckpointCosts& costs() const { return costs_; }

 private:
  const std::unique_ptr<CheckpointStorage> storage_;
  const std::chrono::milliseconds interval_;
  const Activity::Step step_;
  uint64_t number_ = 0;  // number of the last checkpoint that was begun
  Clock::time_point next_due_at_ = Clock::now();
  StoredCheckpoint checkpoint_;  // the checkpoint being written; only the writer thread uses it
  uint64_t bytes_ = 0;           // the size of that checkpoint in bytes
  std::future<Status> pending_write_;
  Clock::time_point started_at_;
  Clock::time_point written_at_;  // set by the writer thread before `pending_write_` is ready
  CheckpointCosts costs_;
};

}  // namespace quorate::stream
