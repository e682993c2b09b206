// SPDX-License-Identifier: Apache-2.0
// The commands for queues that verb_rows.h does not make.
#pragma once

#include <span>

#include "resp/command.h"

namespace quorate::resp {

[[nodiscard]] std::span<const Row> queue_rows();

}  // namespace quorate::resp
