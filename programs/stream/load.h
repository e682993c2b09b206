// SPDX-License-Identifier: Apache-2.0
// Load: how busy a job was between two checkpoints, for the people who watch it.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <ctime>
#include <string>
#include <vector>

namespace quorate::stream {

// StepLoad: a part of the job; steps.h.
struct StepLoad {
  std::string name;
  std::vector<size_t> inputs;    // places in the list of steps
  uint64_t rows_per_second = 0;  // that come to it
  std::vector<uint64_t> busy;    // percent of the time, by thread
  std::string hot_key = {};      // of a step that groups: the one with most rows; keys.h
  uint64_t hot_share = 0;        // percent of the rows
};

// PartitionLoad: a part of a source, such as "payments/17".
struct PartitionLoad {
  std::string name;
  int64_t event_time = 0;  // microseconds since 1970; 0: no row was read yet
  uint64_t lag = 0;        // rows that were not read yet
};

// Losses: the input that is in no result.
struct Losses {
  uint64_t late = 0;      // rows that came after their window had closed
  uint64_t timeless = 0;  // rows that are in no window, since their event time is NULL
  uint64_t skipped = 0;   // lines that could not be read
};

struct Load {
  uint64_t lag = 0;      // rows that the sources hold and the job has not read
  uint64_t busy = 0;     // processor time, in percent of its threads
  uint64_t blocked = 0;  // percent of the time in which it waited for sinks and checkpoints
  std::chrono::milliseconds checkpoint_time = {};  // of the one before
  // Once a second at most; empty otherwise.
  std::vector<StepLoad> steps = {};
  std::vector<PartitionLoad> partitions = {};  // those furthest behind
};

inline uint64_t percent(double part) {
  return static_cast<uint64_t>(std::clamp(part, 0.0, 1.0) * 100);
}

class LoadMeter {
 public:
  using Clock = std::chrono::steady_clock;

  void add_blocked(Clock::duration time) { blocked_ += time; }

  // Since the last call. `threads`: how many share the work of this process.
  [[nodiscard]] Load measure(size_t threads) {
    const Clock::time_point now = Clock::now();
    const std::clock_t processor = std::clock();
    const double passed = std::max(std::chrono::duration<double>(now - since_).count(), 1e-6);
    const double worked = static_cast<double>(processor - processor_) / CLOCKS_PER_SEC;
    const Load load = {
        .busy = percent(worked / passed / static_cast<double>(threads)),
        .blocked = percent(std::chrono::duration<double>(blocked_).count() / passed)};
    since_ = now;
    processor_ = processor;
    blocked_ = {};
    return load;
  }

 private:
  Clock::time_point since_ = Clock::now();
  std::clock_t processor_ = std::clock();
  Clock::duration blocked_ = {};
};

}  // namespace quorate::stream
