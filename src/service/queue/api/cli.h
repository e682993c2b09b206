// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate queue".
#pragma once

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> queue_commands();
[[nodiscard]] ExitCode queue_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] ExitCode queue_produce(Session& session);
[[nodiscard]] ExitCode queue_consume(Session& session);
[[nodiscard]] ExitCode queue_peek(Session& session);

[[nodiscard]] ExitCode queue_list(Session& session);
[[nodiscard]] ExitCode queue_info(Session& session);
[[nodiscard]] ExitCode queue_partitions(Session& session);

}  // namespace quorate::cli
