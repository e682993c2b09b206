// SPDX-License-Identifier: Apache-2.0
// Watching: where a session begins and ends to watch keys; resp/kv implements it.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/status.h"
#include "edge/resp/connection.h"

namespace quorate::edge::resp {

class Client;

class Watching {
 public:
  virtual ~Watching() = default;
  // The number of the watch, or 0 if it is over already. Unless this fails, the ticket is answered,
  // now or later.
  [[nodiscard]] virtual Result<uint64_t> start(Client& client, std::string_view prefix,
                                               std::optional<std::string_view> after,
                                               Ticket ticket) = 0;
  virtual void stop(uint64_t id) = 0;
};

}  // namespace quorate::edge::resp
