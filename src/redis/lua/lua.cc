// SPDX-License-Identifier: Apache-2.0
#include "redis/lua/lua.h"

namespace quorate::redis {

std::unique_ptr<Interpreter> make_lua() { return std::make_unique<Interpreter>(); }

}  // namespace quorate::redis
