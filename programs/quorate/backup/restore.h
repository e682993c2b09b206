// SPDX-License-Identifier: Apache-2.0
// quorate restore: what a plan says, put into a cluster.
#pragma once

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] Exit restore(Session& session);

// ", 2 queues with 40 messages"; nothing if there is no queue.
[[nodiscard]] std::string describe_queues(uint64_t queues, uint64_t messages);

}  // namespace quorate::cli
