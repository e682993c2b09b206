// SPDX-License-Identifier: Apache-2.0
// Figures that machines keep, as metrics: of the groups that this node leads, so that the sum over
// all nodes is that of the cluster.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/metrics.h"

namespace quorate::server {

inline void set_gauge(Metrics& metrics, std::string_view name, std::string_view help,
                      uint64_t value) {
  metrics.gauge(name, help).set(static_cast<int64_t>(value));
}

// A counter: it falls when a leadership leaves, as after a restart.
inline void set_counter(Metrics& metrics, std::string_view name, std::string_view help,
                        uint64_t value) {
  Counter& counter = metrics.counter(name, help);
  counter.add(value - counter.value());
}

}  // namespace quorate::server
