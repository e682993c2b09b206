// SPDX-License-Identifier: Apache-2.0
#include "redis/families.h"

namespace quorate::redis {

std::span<const Command> list_commands() { return {}; }
std::span<const Command> sorted_set_commands() { return {}; }
std::span<const Command> geo_commands() { return {}; }
std::span<const Command> stream_commands() { return {}; }

}  // namespace quorate::redis
