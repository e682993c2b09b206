// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes and Redis commands of the lock service. The service's remaining
// routes and commands are generated (bind_verbs.h, verb_commands.h).
#pragma once

#include <span>

#include "http/bind_verbs.h"
#include "resp/commands/command_spec.h"

namespace quorate::http {

// Adds the routes that address a single lock by name, and the routes for watches. Also adds POST
// /lock and POST /unlock, for compatibility with older lock services.
void bind_lock(const ServiceDependencies& dependencies, Router& router);

}  // namespace quorate::http

namespace quorate::resp {

[[nodiscard]] std::span<const CommandSpec> lock_resp_commands();

}  // namespace quorate::resp
