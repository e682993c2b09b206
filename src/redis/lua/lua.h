// SPDX-License-Identifier: Apache-2.0
// Creates the sandboxed Lua 5.1 interpreter that runs EVAL and FCALL.
#pragma once

#include <memory>

#include "redis/interpreter.h"

namespace quorate::redis {

[[nodiscard]] std::unique_ptr<Interpreter> make_lua();

}  // namespace quorate::redis
