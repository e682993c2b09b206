// SPDX-License-Identifier: Apache-2.0
// How many processors this process may use.
#pragma once

#include <cstdint>

namespace quorate::runner {

// At least one. The scheduler and the quota of a container may allow fewer than the machine has.
[[nodiscard]] uint32_t processors();

}  // namespace quorate::runner
