// SPDX-License-Identifier: Apache-2.0
// quorate worker: runs tasks of a cluster on this machine. quorate exec: runs one command on some
// worker.
#pragma once

#include <string>
#include <vector>

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] Exit worker_main(const std::vector<std::string>& words, Io& io);
// The exit code is that of the command.
[[nodiscard]] Exit exec_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] std::span<const Flag> worker_flags();
[[nodiscard]] std::span<const Flag> exec_flags();

}  // namespace quorate::cli
