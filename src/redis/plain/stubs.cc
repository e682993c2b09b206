// SPDX-License-Identifier: Apache-2.0
#include "redis/families.h"

namespace quorate::redis {

std::span<const Command> string_commands() { return {}; }
std::span<const Command> key_commands() { return {}; }
std::span<const Command> bit_commands() { return {}; }
std::span<const Command> hyperloglog_commands() { return {}; }
std::span<const Command> hash_commands() { return {}; }
std::span<const Command> set_commands() { return {}; }
std::span<const Command> sort_commands() { return {}; }

}  // namespace quorate::redis
