// SPDX-License-Identifier: Apache-2.0
// The host name, and the number of CPUs that this process may use.
#pragma once

#include <cstdint>
#include <string>

namespace quorate::runner {

[[nodiscard]] std::string host_name();
// Returns the number of usable CPUs, given the CPU affinity and the cgroup quota; at least 1.
[[nodiscard]] uint32_t usable_cpu_count();

}  // namespace quorate::runner
