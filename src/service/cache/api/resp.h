// SPDX-License-Identifier: Apache-2.0
// The commands for caches that verb_rows.h does not make.
#pragma once

#include <span>

#include "resp/command.h"

namespace quorate::resp {

[[nodiscard]] std::span<const Row> cache_rows();

}  // namespace quorate::resp
