// SPDX-License-Identifier: Apache-2.0
// CONFIG GET and CONFIG SET, for the administrators of the client's keyspace.
#pragma once

#include <string>
#include <string_view>

#include "resp/command.h"

namespace quorate::resp {

void start_config_get(Client& client, Arguments arguments, Ticket ticket);
void start_config_set(Client& client, Arguments arguments, Ticket ticket);
// Reads a setting that the groups of the keyspace keep (redis/messages.h).
void ask_setting(Client& client, std::string_view name,
                 UniqueFunction<void(const Status&, std::string_view value)> done);

}  // namespace quorate::resp
