// SPDX-License-Identifier: Apache-2.0
// JobReport: per-operator and per-partition metrics of a running job, and its recent checkpoints.
// Users read it to find the bottleneck of a job.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "service/stream/limits.h"
#include "verb/rules.h"

namespace quorate::service::stream {

inline constexpr Rule kMetricName = {.min = 1, .max = limits::kStreamMetricBytesMax};

struct JobReport {
  // A table that the job reads or writes, or an operator between them.
  struct StepReport {
    static constexpr Rule kList = {.max = limits::kStreamMetricsMax};
    static constexpr Rule kHotKey = {.max = limits::kStreamMetricBytesMax, .omit_default = true};
    static constexpr Rule kOmitIfDefault = {.omit_default = true};
    std::string_view name = {};
    std::vector<uint64_t> inputs = {};  // indexes of the upstream steps
    uint64_t rows_per_second = 0;
    std::vector<uint64_t> busy_percent = {};  // percent of the time, by thread
    std::string_view hot_key = {};  // for a grouping operator, its most frequent recent key
    uint64_t hot_share = 0;         // percent of the rows that have that key
    static void fields(auto& self, auto& io) {
      io("name", self.name, kMetricName);
      io("inputs", self.inputs, kList);
      io("rows_per_second", self.rows_per_second);
      io("busy", self.busy_percent, kList);
      io("hot_key", self.hot_key, kHotKey);
      io("hot_share", self.hot_share, kOmitIfDefault);
    }
    bool operator==(const StepReport&) const = default;
  };
  struct PartitionLag {
    static constexpr Rule kEventTime = {.age_field = "event_time_lag", .omit_default = true};
    std::string_view name = {};
    Stamp event_time = {};  // zero if no row of this partition has been read yet
    uint64_t lag = 0;
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("event_time", self.event_time, kEventTime);
      io("lag", self.lag);
    }
    bool operator==(const PartitionLag&) const = default;
  };
  struct CheckpointSummary {
    static constexpr Rule kCompletedAt = {.age_field = "age"};
    static constexpr Rule kDuration = {.omit_default = true};
    uint64_t number = 0;
    Stamp completed_at = {};
    Duration duration = {};  // zero until the worker reports it, with the next checkpoint
    uint64_t bytes = 0;
    bool is_full = false;  // false for an incremental checkpoint
    static void fields(auto& self, auto& io) {
      io("number", self.number);
      io("at", self.completed_at, kCompletedAt);
      io("took", self.duration, kDuration);
      io("bytes", self.bytes);
      io("whole", self.is_full);
    }
    bool operator==(const CheckpointSummary&) const = default;
  };

  std::vector<StepReport> steps = {};
  std::vector<PartitionLag> partitions = {};        // the slowest first
  std::vector<CheckpointSummary> checkpoints = {};  // the newest last
  std::string_view url = {};                        // the job's page in Flink, if it runs there
  static void fields(auto& self, auto& io) {
    io("steps", self.steps);
    io("partitions", self.partitions);
    io("checkpoints", self.checkpoints);
    io("url", self.url, StepReport::kOmitIfDefault);
  }
  bool operator==(const JobReport&) const = default;
};

}  // namespace quorate::service::stream
