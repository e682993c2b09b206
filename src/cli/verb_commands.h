// SPDX-License-Identifier: Apache-2.0
// The commands of every service whose verbs are declared: "quorate queue extend JOBS RECEIPT...
// --lease 5m", with required fields as words and the others as flags. What does not fit this
// convention, such as a command that reads files or prints a table, is a function in the folder of
// the service (service/queue/edge, say), which takes the place of the generic one.
#pragma once

#include <span>
#include <vector>

#include "cli/session.h"
#include "verb/service_info.h"

namespace quorate::cli {

// The exceptions come first, then the other verbs of the service. The commands refer to memory
// that is never freed, so call this once for each service.
[[nodiscard]] std::vector<Command> verb_commands(const service::ServiceInfo& service,
                                                 std::span<const Command> exceptions);
[[nodiscard]] Exit run_verb(const VerbCommand& command, Session& session);

}  // namespace quorate::cli
