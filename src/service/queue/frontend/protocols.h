// SPDX-License-Identifier: Apache-2.0
// The hand-written Redis commands of queues. The other commands and all HTTP routes are generated
// (verb_commands.h, bind_verbs.h).
#pragma once

#include <span>

#include "resp/commands/command_spec.h"

namespace quorate::resp {

[[nodiscard]] std::span<const CommandSpec> queue_resp_commands();

}  // namespace quorate::resp
