// SPDX-License-Identifier: Apache-2.0
// These classes keep an input that has no rows from holding back the watermark of other inputs.
#pragma once

#include <chrono>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

struct InputWatermark {
  kernel::Time time = kernel::kBeginOfTime;
  bool is_idle = false;
  std::chrono::seconds idle_timeout = {};
};

// WatermarkCombiner: computes one watermark for several inputs, such as the reader threads of a
// table.
class WatermarkCombiner {
 public:
  // Returns the lowest watermark of the inputs that are not idle. If all are idle, returns the
  // highest. When such a pause ends, the other inputs are about to get rows too, so they count for
  // another idle timeout. An input that has ended is ignored.
  [[nodiscard]] InputWatermark combine(const std::vector<InputWatermark>& inputs,
                                       std::chrono::steady_clock::time_point now);

 private:
  std::chrono::steady_clock::time_point idle_ended_at_;
};

// IdleTables: lets the watermark of a silent table with the option `idle` follow those of the
// tables with which a query combines it. Other tables of the job may be at any other event time.
class IdleTables {
 public:
  using Watermarks = std::map<std::string, InputWatermark>;  // by table

  IdleTables() = default;
  explicit IdleTables(const std::vector<kernel::Statement>& statements);

  [[nodiscard]] bool empty() const { return followers_.empty(); }
  // Returns the tables whose watermark can advance, with the new values. REQUIRES: `watermarks` has
  // each table that the job reads.
  [[nodiscard]] std::map<std::string, kernel::Time> advance(
      const Watermarks& watermarks, std::chrono::steady_clock::time_point now);

 private:
  struct Follower {
    std::set<std::string> tables;  // the table itself, and those with which it is combined
    WatermarkCombiner combiner;
  };
  std::map<std::string, Follower> followers_;
};

}  // namespace quorate::stream
