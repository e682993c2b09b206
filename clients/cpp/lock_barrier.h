// SPDX-License-Identifier: Apache-2.0
// The key in which a barrier counts who has come, in whichever language it was made.
#pragma once

#include <string>

namespace quorate::locks {

[[nodiscard]] inline std::string barrier_key(const std::string& name) { return name + "/arrived"; }

}  // namespace quorate::locks
