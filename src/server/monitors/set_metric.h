// SPDX-License-Identifier: Apache-2.0
// Functions that set a metric to a value that is counted elsewhere.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/metrics.h"
#include "base/time.h"

namespace quorate::server {

inline void set_gauge(Metrics& metrics, std::string_view name, std::string_view help,
                      uint64_t value) {
  metrics.gauge(name, help).set(static_cast<int64_t>(value));
}

// A duration is exported in seconds.
inline void set_gauge(Metrics& metrics, std::string_view name, std::string_view help,
                      Duration value, const Labels& labels = {}) {
  metrics.gauge(name, help, labels, MetricUnit::kNanos).set(value.nanos());
}

// Sets a counter to `value`, which may be lower than before. Some counters are sums over the groups
// that this node leads, so they drop when it loses a leadership. Prometheus treats that as a
// counter reset.
inline void set_counter(Metrics& metrics, std::string_view name, std::string_view help,
                        uint64_t value) {
  Counter& counter = metrics.counter(name, help);
  counter.add(value - counter.value());
}

inline void set_counter(Metrics& metrics, std::string_view name, std::string_view help,
                        Duration value, const Labels& labels = {}) {
  Counter& counter = metrics.counter(name, help, labels, MetricUnit::kNanos);
  counter.add(static_cast<uint64_t>(value.nanos()) - counter.value());
}

}  // namespace quorate::server
