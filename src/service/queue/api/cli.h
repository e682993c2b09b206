// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate queue".
#pragma once

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> queue_commands();
[[nodiscard]] Exit queue_main(const std::vector<std::string>& words, Io& io);

[[nodiscard]] Exit queue_produce(Session& session);
[[nodiscard]] Exit queue_consume(Session& session);
[[nodiscard]] Exit queue_peek(Session& session);

[[nodiscard]] Exit queue_list(Session& session);
[[nodiscard]] Exit queue_info(Session& session);
[[nodiscard]] Exit queue_partitions(Session& session);

}  // namespace quorate::cli
