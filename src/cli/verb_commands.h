// SPDX-License-Identifier: Apache-2.0
// The commands of every service whose verbs are declared: "quorate queue extend JOBS RECEIPT...
// --lease 5m", with required fields as words and the others as flags. What does not fit this
// convention, such as a command that reads files or prints a table, is a function in the folder of
// the service (cli/queue, say), which takes the place of the generic one.
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "cli/session.h"

namespace quorate::cli {

// `service`: "queue". The exceptions come first, then the other verbs of the service.
[[nodiscard]] std::vector<Command> verb_commands(std::string_view service,
                                                 std::span<const Command> exceptions);

}  // namespace quorate::cli
