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

uint32_t usable_cpu_count() {
  cpu_set_t set;
  uint32_t count = sched_getaffinity(0, sizeof(set), &set) == 0 ? CPU_COUNT(&set) : 1;
  std::ifstream quota_file("/sys/fs/cgroup/cpu.max");
  uint64_t quota_micros = 0;
  uint64_t period = 0;
  // cpu.max holds "QUOTA PERIOD". Without a quota, the first word is "max" and parsing fails.
  if (quota_file >> quota_micros >> period && quota_micros > 0 && period > 0) {
    count = std::min(count, static_cast<uint32_t>((quota_micros + period - 1) / period));
  }
  return std::max(count, 1U);
}

}  // namespace quorate::runner
