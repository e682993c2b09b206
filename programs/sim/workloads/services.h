// SPDX-License-Identifier: Apache-2.0
// The services of a simulation. A plan has those that it names clients for.
#pragma once

#include "programs/sim/world/frontend.h"

namespace quorate::sim {

[[nodiscard]] SimulatedServices simulated_services();

}  // namespace quorate::sim
