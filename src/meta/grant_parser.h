// SPDX-License-Identifier: Apache-2.0
// Parses access grants, such as "writer:kv:app/". The command line and the server's declaration
// file (server/config/provisioning_spec.cc) use the same syntax.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"
#include "meta/types.h"

namespace quorate::meta {

// Parses a grant such as "writer:kv:app/". The shorter forms are ROLE and ROLE:PREFIX. If `scope`
// names a keyspace, the service defaults to kv instead of all services.
[[nodiscard]] Result<Grant> parse_grant(std::string_view text, const std::string& scope);
// Returns the names of the services for messages, such as "kv, lock, queue".
[[nodiscard]] std::string known_services();

}  // namespace quorate::meta
