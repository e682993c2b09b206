// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes and Redis commands of tasks. All others are generated (bind_verbs.h,
// verb_commands.h).
#pragma once

#include <span>

#include "http/bind_verbs.h"
#include "resp/commands/command_spec.h"

namespace quorate::http {

// Adds the route that streams a run's events, and four compatibility routes (such as
// /api/workers/register) for clients that were written for older test coordinators.
void bind_task(const ServiceDependencies& dependencies, Router& router);

}  // namespace quorate::http

namespace quorate::resp {

[[nodiscard]] std::span<const CommandSpec> task_resp_commands();

}  // namespace quorate::resp
