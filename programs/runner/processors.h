// SPDX-License-Identifier: Apache-2.0
// The name of this machine, and how many of its processors this process may use.
#pragma once

#include <cstdint>
#include <string>

namespace quorate::runner {

[[nodiscard]] std::string host_name();
// At least one. The scheduler and the quota of a container may allow fewer than the machine has.
[[nodiscard]] uint32_t processors();

}  // namespace quorate::runner
