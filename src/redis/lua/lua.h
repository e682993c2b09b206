// SPDX-License-Identifier: Apache-2.0
// Creates the sandboxed Lua 5.1 interpreter that runs EVAL and FCALL.
#pragma once

#include <memory>
#include <string_view>

#include "redis/interpreter.h"

namespace quorate::redis {

[[nodiscard]] std::unique_ptr<Interpreter> make_lua();

// Calls `visit` for each script or function library that this thread is running or has paused.
// `user` is empty without access control. This function is async-signal-safe.
void for_each_running_script(void (*visit)(std::string_view hash, std::string_view user));

}  // namespace quorate::redis
