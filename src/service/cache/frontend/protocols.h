// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes and Redis commands of caches. All others are generated
// (bind_verbs.h, verb_commands.h).
#pragma once

#include <span>

#include "http/bind_verbs.h"
#include "resp/commands/command_spec.h"

namespace quorate::http {

// Adds the routes GET, PUT and DELETE /v1/caches/{region}/{key}, which work on raw values. Also
// adds two routes for older clients, which use the default region: GET /cache/{key} and POST
// /cache.
void bind_cache(const ServiceDependencies& dependencies, Router& router);

}  // namespace quorate::http

namespace quorate::resp {

[[nodiscard]] std::span<const CommandSpec> cache_resp_commands();

}  // namespace quorate::resp
