// SPDX-License-Identifier: Apache-2.0
// The work of requests on keys that their size does not show: how many bytes of present values each
// replica has to copy for a command, and how many the answer to a query has. Also the names of the
// Redis commands that do such work.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "node/options.h"

namespace quorate::server {

[[nodiscard]] node::Costs kv_costs();

struct RedisCommands {
  std::string name;          // for the operator, such as "multi copy del"
  std::string_view encoded;  // as their connection has sent them; points into the command
  std::string_view client;   // see kv::Run::client
  std::string_view user;
};
// Returns nothing unless the command executes Redis commands.
[[nodiscard]] std::optional<RedisCommands> redis_commands_in(const state::BatchCommand& command);

}  // namespace quorate::server
