// SPDX-License-Identifier: Apache-2.0
// The commands that apply to the whole cluster, not to one service.
#pragma once

#include <string>
#include <vector>

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] ExitCode cluster_main(const std::vector<std::string>& words, Io& io);
[[nodiscard]] ExitCode top_main(const std::vector<std::string>& words, Io& io);
[[nodiscard]] ExitCode user_main(const std::vector<std::string>& words, Io& io);
[[nodiscard]] ExitCode token_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] std::span<const Command> cluster_commands();
[[nodiscard]] std::span<const Command> user_commands();
[[nodiscard]] std::span<const Command> token_commands();
[[nodiscard]] std::span<const Flag> top_flags();

// Returns the Io that uses the process's standard input, output and error.
[[nodiscard]] Io standard_io();

}  // namespace quorate::cli
