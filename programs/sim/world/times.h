// SPDX-License-Identifier: Apache-2.0
// How times look in timelines and reports.
#pragma once

#include <string>

#include "base/time.h"

namespace quorate::sim {

// "1.234567s", for timelines and reports.
[[nodiscard]] std::string show(Duration duration);

}  // namespace quorate::sim
