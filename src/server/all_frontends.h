// SPDX-License-Identifier: Apache-2.0
// The services at the protocols: one list of what single services have there besides their declared
// verbs. Servers and tests loop over it, and name no service.
#pragma once

#include "http/bind_verbs.h"
#include "resp/table.h"

namespace quorate::server {

// Adds the HTTP routes of all services with declared verbs.
void bind_services(const http::ServiceParts& parts, http::Router& router);

// All commands of Redis clients.
[[nodiscard]] resp::Table::Families all_commands();

}  // namespace quorate::server
