// SPDX-License-Identifier: Apache-2.0
// The parent process of `quorate server --processes N` (see server/config/processes.h).
#pragma once

#include <functional>

#include "server/config/config.h"
#include "server/logger.h"

namespace quorate::server {

// Forks a child for each process, which calls `serve`, and restarts children that die. Returns the
// exit code. REQUIRES: this process has no other thread.
[[nodiscard]] int supervise(const Config& machine_config, const Logger& log,
                            const std::function<int(Config)>& serve);

}  // namespace quorate::server
