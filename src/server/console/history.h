// SPDX-License-Identifier: Apache-2.0
// History: requests per second and p99 of the cluster and of each service, in memory: ten minutes
// by the second and a day by the minute.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <string_view>
#include <utility>
#include <vector>

#include "http/json.h"
#include "state/machine.h"

namespace quorate::server {

struct TrafficPoint {
  static constexpr uint32_t kNone = UINT32_MAX;

  uint32_t requests = kNone;
  uint32_t p99_micros = kNone;  // none: nothing was measured
};

// One point per service; the sum over all is under ServiceId::kNode.
using TrafficPoints = std::array<TrafficPoint, state::kServicesMax>;

class History {
 public:
  static constexpr size_t kSeconds = 600;
  static constexpr size_t kMinutes = 1'440;

  using Names = std::vector<std::pair<state::ServiceId, std::string_view>>;

  // REQUIRES: `second` (since 1970) grows. Skipped seconds become a gap.
  void add(int64_t second, const TrafficPoints& points);
  // Writes the points later than `after`, as
  // {"seconds":{"step","end","services":{name:{"rate","p99"}}}, "minutes":...}; null in a gap.
  void write(const Names& services, int64_t after, http::JsonWriter& json) const;

 private:
  struct Point {
    int64_t second = 0;
    TrafficPoints services;
  };
  struct Ring {
    int64_t step;
    size_t size;
    std::deque<Point> points = {};
  };
  // The current minute, which is not complete yet.
  struct Minute {
    int64_t begin = 0;
    uint32_t count = 0;
    std::array<uint64_t, state::kServicesMax> requests = {};
    TrafficPoints worst;
  };

  struct Line {
    state::ServiceId service;
    uint32_t TrafficPoint::*value;
  };

  void end_minute();
  static void push(Ring& ring, int64_t second, const TrafficPoints& points);
  static void write_series(std::string_view name, const Ring& ring, int64_t after, Line line,
                           http::JsonWriter& json);

  Ring seconds_ = {1, kSeconds};
  Ring minutes_ = {60, kMinutes};
  Minute minute_;
};

}  // namespace quorate::server
