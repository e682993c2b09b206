// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/times.h"

#include <cstdio>

namespace quorate::sim {

std::string show(Duration duration) {
  char text[48];
  std::snprintf(text, sizeof text, "%lld.%06llds",
                static_cast<long long>(duration.micros() / 1'000'000),
                static_cast<long long>(duration.micros() % 1'000'000));
  return text;
}

}  // namespace quorate::sim
