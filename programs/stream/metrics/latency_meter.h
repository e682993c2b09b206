// SPDX-License-Identifier: Apache-2.0
// LatencyMeter: measures the time from when a record was sent until the sinks have written the rows
// that it produced. The records of one read count with the time of the first, and pass together
// through the stages of a checkpoint:
//
//   add() --> on_barrier() --> on_commit() --> on_written()
#pragma once

#include <chrono>
#include <cstdint>
#include <mutex>
#include <utility>
#include <vector>

#include "base/histogram.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {

struct LatencySample {
  kernel::Time sent_at = 0;
  uint64_t records = 0;
};

struct LatencyPercentiles {
  std::chrono::microseconds p50 = {};
  std::chrono::microseconds p95 = {};
  std::chrono::microseconds p99 = {};
};

class LatencyMeter {
 public:
  void add(const LatencySample& sample);
  // Removes the samples since the last barrier, which a reader thread passes to the main job.
  [[nodiscard]] std::vector<LatencySample> take_samples() { return std::exchange(unsealed_, {}); }
  void on_barrier() { move_samples(unsealed_, sealed_); }
  void on_commit() { move_samples(sealed_, committed_); }
  void on_written(kernel::Time now);

  // Covers about the last minute in which records were written. All values are zero before the
  // first record. This is the only function that another thread may call.
  [[nodiscard]] LatencyPercentiles percentiles() const;

 private:
  static void move_samples(std::vector<LatencySample>& source, std::vector<LatencySample>& target);

  std::vector<LatencySample> unsealed_;
  std::vector<LatencySample> sealed_;
  std::vector<LatencySample> committed_;
  kernel::Time period_begin_ = 0;
  mutable std::mutex mutex_;  // guards the histograms, which count microseconds
  Histogram current_period_;
  Histogram previous_period_;
};

}  // namespace quorate::stream
