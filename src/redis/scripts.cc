// SPDX-License-Identifier: Apache-2.0
#include "redis/families.h"

namespace quorate::redis {

std::span<const Command> script_commands() { return {}; }

}  // namespace quorate::redis
