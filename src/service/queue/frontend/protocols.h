// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes and Redis commands of queues. All others are generated
// (bind_verbs.h, verb_commands.h).
#pragma once

#include <span>

#include "http/bind_verbs.h"
#include "resp/commands/command_spec.h"

namespace quorate::http {

// Adds a route that sends the raw request body as one message, and two routes for clients of older
// queue services: POST /queue/produce/{queue} and GET /queue/consume/{queue}.
void bind_queue(const ServiceDependencies& dependencies, Router& router);

}  // namespace quorate::http

namespace quorate::resp {

[[nodiscard]] std::span<const CommandSpec> queue_resp_commands();

}  // namespace quorate::resp
