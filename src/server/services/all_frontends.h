// SPDX-License-Identifier: Apache-2.0
// Connects all services to the HTTP and Redis frontends. Most routes and commands are generated
// from a service's verbs (its declared commands and queries); all_frontends.cc lists the
// hand-written ones. Servers and tests call these functions, and need not name any service.
#pragma once

#include "http/bind_verbs.h"
#include "resp/commands/command_table.h"

namespace quorate::server {

// Adds the HTTP routes of the services, both the generated and the hand-written ones.
void bind_services(const http::ServiceDependencies& dependencies, http::Router& router);

// Returns all commands that Redis clients can send: those of Redis itself and those of the
// services.
[[nodiscard]] resp::CommandTable::Families all_commands();

}  // namespace quorate::server
