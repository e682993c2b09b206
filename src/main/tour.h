// SPDX-License-Identifier: Apache-2.0
// The row of "quorate tour", for completions; tour_main (commands.h) runs it.
#pragma once

#include <span>

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Flag> tour_flags();

}  // namespace quorate::cli
