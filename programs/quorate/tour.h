// SPDX-License-Identifier: Apache-2.0
// quorate tour: demonstrates each service on a temporary cluster.
#pragma once

#include <span>

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] ExitCode tour_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] std::span<const Flag> tour_flags();

}  // namespace quorate::cli
