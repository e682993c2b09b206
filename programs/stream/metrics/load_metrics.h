// SPDX-License-Identifier: Apache-2.0
// LoadMetrics: metrics on how busy a job was between two checkpoints.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <ctime>
#include <string>
#include <vector>

namespace quorate::stream {

// StepLoad: the load of one step of the job, which is a source, an operator or a sink
// (step_metrics.h).
struct StepLoad {
  std::string name;
  std::vector<size_t> inputs;          // indexes into the list of steps
  uint64_t rows_per_second = 0;        // input rate
  std::vector<uint64_t> busy_percent;  // percent of the time, by thread
  std::string hot_key = {};            // the most frequent key, if the step groups rows
  uint64_t hot_key_percent = 0;        // percent of the rows that have hot_key
};

// PartitionLoad: the progress of one source partition, such as "payments/17".
struct PartitionLoad {
  std::string name;
  int64_t event_time = 0;  // microseconds since 1970; 0: no row was read yet
  uint64_t lag = 0;        // rows that were not read yet
};

struct DroppedRowCounts {
  uint64_t late = 0;       // rows that arrived after their window had closed
  uint64_t null_time = 0;  // rows whose event time is NULL
  uint64_t skipped = 0;    // lines that could not be read
};

struct LoadMetrics {
  uint64_t lag = 0;           // rows that are available in the sources but not yet read
  uint64_t busy_percent = 0;  // CPU usage in percent, averaged over the job's threads
  // Percent of the time that the job waited for sinks and checkpoints.
  uint64_t blocked_percent = 0;
  std::chrono::milliseconds checkpoint_time = {};  // duration of the previous checkpoint
  // `steps` and `partitions` are collected at most once a second. They are empty in any LoadMetrics
  // that is measured in between.
  std::vector<StepLoad> steps = {};
  std::vector<PartitionLoad> partitions = {};  // the partitions with the lowest watermarks
};

inline uint64_t percent(double fraction) {
  return static_cast<uint64_t>(std::clamp(fraction, 0.0, 1.0) * 100);
}

class LoadMeter {
 public:
  using Clock = std::chrono::steady_clock;

  void add_blocked(Clock::duration time) { blocked_ += time; }

  // Returns the load since the last call. `threads` is the number of threads that share the work.
  [[nodiscard]] LoadMetrics measure(size_t threads) {
    const Clock::time_point now = Clock::now();
    const std::clock_t cpu_clock = std::clock();
    const double elapsed =
        std::max(std::chrono::duration<double>(now - measured_at_).count(), 1e-6);
    const double cpu_seconds = static_cast<double>(cpu_clock - cpu_clock_) / CLOCKS_PER_SEC;
    const LoadMetrics load = {
        .busy_percent = percent(cpu_seconds / elapsed / static_cast<double>(threads)),
        .blocked_percent = percent(std::chrono::duration<double>(blocked_).count() / elapsed)};
    measured_at_ = now;
    cpu_clock_ = cpu_clock;
    blocked_ = {};
    return load;
  }

 private:
  Clock::time_point measured_at_ = Clock::now();
  std::clock_t cpu_clock_ = std::clock();
  Clock::duration blocked_ = {};
};

}  // namespace quorate::stream
