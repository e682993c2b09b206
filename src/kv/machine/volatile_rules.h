// SPDX-License-Identifier: Apache-2.0
// The rules by which a node runs volatile keyspaces (state/volatile_group.h).
//
// The keys of such a keyspace are in a second State, in the memory of the group's leader. The
// replicated State has only its settings: the quotas, the compression, and those of CONFIG SET.
#pragma once

#include "kv/machine/state.h"
#include "state/volatile_group.h"

namespace quorate::kv {

// `options` are those of the replicated machines.
[[nodiscard]] state::VolatileRules volatile_rules(const State::Options& options);

}  // namespace quorate::kv
