// SPDX-License-Identifier: Apache-2.0
// quorate tour: demonstrates each service on a temporary cluster.
#pragma once

#include <span>

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] ExitCode tour_main(const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] std::span<const FlagSpec> tour_flags();

}  // namespace quorate::cli
