// SPDX-License-Identifier: Apache-2.0
// Exports the statistics of this node's cache as metrics.
#pragma once

#include "base/metrics.h"
#include "coherence/front.h"

namespace quorate::server {

void collect_cache(const coherence::Front& front, Metrics& metrics);

}  // namespace quorate::server
