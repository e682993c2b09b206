// SPDX-License-Identifier: Apache-2.0
// quorate restore: writes the data that a Plan (plan.h) selects from a backup into a cluster.
#pragma once

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] Exit restore(Session& session);

// Returns a text such as ", 2 queues with 40 messages", or "" if `queues` is 0.
[[nodiscard]] std::string describe_queues(uint64_t queues, uint64_t messages);

}  // namespace quorate::cli
