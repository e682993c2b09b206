// SPDX-License-Identifier: Apache-2.0
// Describes the key-value service (its name, help texts and metrics) for the server's list of
// services.
#pragma once

#include "state/volatile_group.h"
#include "verb/service_info.h"

namespace quorate::kv {

class LargeReplyStore;

[[nodiscard]] ServiceInfo describe_kv();
// Creates a state machine that can run scripts. Both arguments may be null.
[[nodiscard]] std::unique_ptr<state::AnyMachine> make_machine(LargeReplyStore* large_replies,
                                                              state::SpillDisk* disk);
[[nodiscard]] state::VolatileRules make_volatile_rules(LargeReplyStore* large_replies);

}  // namespace quorate::kv
