// SPDX-License-Identifier: Apache-2.0
// The commands for locks: LOCK.*.
#pragma once

#include <span>

#include "resp/command.h"

namespace quorate::resp {

[[nodiscard]] std::span<const Row> lock_rows();

}  // namespace quorate::resp
