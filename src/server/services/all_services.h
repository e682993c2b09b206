// SPDX-License-Identifier: Apache-2.0
// The one list of all services. The server, the protocols, the command line and the console loop
// over it. It is here and not in `main`, because an embedded node needs it too.
#pragma once

#include <span>

#include "kv/machine/large_reply.h"
#include "state/registry.h"
#include "verb/service_info.h"

namespace quorate::server {

[[nodiscard]] std::span<const verb::ServiceInfo> all_services();
// REQUIRES: `id` is one of all_services().
[[nodiscard]] const verb::ServiceInfo& service_info(state::ServiceId id);

// Registers the state machine factories of all services and of the meta group.
void register_all_machines(state::Registry& registry, state::SpillDisk* disk = nullptr,
                           kv::LargeReplyStore* large_replies = nullptr);

}  // namespace quorate::server
