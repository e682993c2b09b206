// SPDX-License-Identifier: Apache-2.0
// Barriers: decides when a job takes a checkpoint, and completes it while the job continues.
#pragma once

#include <chrono>
#include <functional>
#include <future>
#include <memory>
#include <optional>

#include "programs/stream/checkpoints.h"

namespace quorate::stream {

// These counters show what checkpoints cost.
struct BarrierCosts {
  uint64_t count = 0;
  uint64_t bytes = 0;
  uint64_t bytes_max = 0;
  std::chrono::nanoseconds pause = {};  // of processing, all together
  std::chrono::nanoseconds pause_max = {};
  std::chrono::nanoseconds took = {};  // until they were complete, all together
  std::chrono::nanoseconds took_last = {};
  std::chrono::nanoseconds took_max = {};
};

class Barriers {
 public:
  using Clock = std::chrono::steady_clock;

  Barriers(std::unique_ptr<Checkpoints> store, std::chrono::milliseconds pause)
      : store_(std::move(store)), pause_(pause) {}
  ~Barriers();

  // The newest complete checkpoint; later ones get the numbers behind it.
  [[nodiscard]] Result<std::optional<Checkpoint>> newest();

  // One checkpoint at a time is on its way. The first one does not wait if there are results.
  [[nodiscard]] bool is_due(bool has_results) const {
    return !writing_.valid() && (Clock::now() >= next_ || (costs_.count == 0 && has_results));
  }
  // True if it is due for as long as the pause between two.
  [[nodiscard]] bool is_overdue() const { return Clock::now() >= next_ + pause_; }
  // The name of the next checkpoint, which StateLog completes.
  [[nodiscard]] CheckpointName next() const {
    return {.attempt = store_->attempt(), .number = number_ + 1};
  }
  // Completes the name and the bytes of a checkpoint, on the thread that writes it.
  using Fill = std::function<Status(Checkpoint&)>;
  // `since`: when the job stopped for it.
  void begin(Checkpoint checkpoint, Fill fill, Clock::time_point since);
  // True once for each checkpoint that has become complete. With `wait`, this waits for the one
  // that is on its way, if there is one.
  [[nodiscard]] Result<bool> completed(bool wait);

  [[nodiscard]] Checkpoints& store() const { return *store_; }
  [[nodiscard]] const BarrierCosts& costs() const { return costs_; }

 private:
  const std::unique_ptr<Checkpoints> store_;
  const std::chrono::milliseconds pause_;
  uint64_t number_ = 0;  // of the newest that was begun
  Clock::time_point next_ = Clock::now();
  Checkpoint checkpoint_;  // the one that is on its way; of the thread that writes it
  uint64_t bytes_ = 0;     // that it had
  std::future<Status> writing_;
  Clock::time_point begun_;
  Clock::time_point written_;  // by the thread that writes, before `writing_` is ready
  BarrierCosts costs_;
};

}  // namespace quorate::stream
