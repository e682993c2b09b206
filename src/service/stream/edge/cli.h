// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate stream", for completions; stream_main (commands.h) runs them.
#pragma once

#include <span>

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> stream_commands();

// ---- internal to the folder ---------------------------------------------------------------------

[[nodiscard]] Exit stream_status(Session& session);
[[nodiscard]] Exit stream_workers(Session& session);

}  // namespace quorate::cli
