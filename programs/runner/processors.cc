// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/processors.h"

#include <sched.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <fstream>

namespace quorate::runner {

std::string host_name() {
  std::array<char, 256> name = {};
  if (gethostname(name.data(), name.size() - 1) == 0) {
    return name.data();
  }
  return "localhost";
}

uint32_t processors() {
  cpu_set_t set;
  uint32_t count = sched_getaffinity(0, sizeof(set), &set) == 0 ? CPU_COUNT(&set) : 1;
  std::ifstream quota("/sys/fs/cgroup/cpu.max");
  uint64_t used = 0;
  uint64_t period = 0;
  // cpu.max holds "QUOTA PERIOD". Without a quota, the first word is "max" and parsing fails.
  if (quota >> used >> period && used > 0 && period > 0) {
    count = std::min(count, static_cast<uint32_t>((used + period - 1) / period));
  }
  return std::max(count, 1U);
}

}  // namespace quorate::runner
