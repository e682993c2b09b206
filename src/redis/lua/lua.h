// SPDX-License-Identifier: Apache-2.0
// The interpreter of Lua 5.1, in a sandbox.
#pragma once

#include <memory>

#include "redis/interpreter.h"

namespace quorate::redis {

[[nodiscard]] std::unique_ptr<Interpreter> make_lua();

}  // namespace quorate::redis
