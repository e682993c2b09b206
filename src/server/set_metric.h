// SPDX-License-Identifier: Apache-2.0
// Functions that set a metric to a value that is counted elsewhere.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/metrics.h"

namespace quorate::server {

inline void set_gauge(Metrics& metrics, std::string_view name, std::string_view help,
                      uint64_t value) {
  metrics.gauge(name, help).set(static_cast<int64_t>(value));
}

// Sets a counter to `value`, which may be lower than before. Some counters are sums over the groups
// that this node leads, so they drop when it loses a leadership. Prometheus treats that as a
// counter reset.
inline void set_counter(Metrics& metrics, std::string_view name, std::string_view help,
                        uint64_t value) {
  Counter& counter = metrics.counter(name, help);
  counter.add(value - counter.value());
}

}  // namespace quorate::server
