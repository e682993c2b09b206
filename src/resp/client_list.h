// SPDX-License-Identifier: Apache-2.0
// CLIENT LIST, INFO, KILL and UNBLOCK. Only the list includes the clients of other nodes.
#pragma once

#include "resp/command.h"

namespace quorate::resp {

struct Context;

// The lines that other nodes add to their lists. The ids in them begin with the number of this
// node, so that CLIENT KILL at another node cannot mistake them for its own.
[[nodiscard]] std::string clients_for_peer(Context& context);

void start_client_list(Client& client, Arguments arguments, Ticket ticket);
void run_client_info(Client& client, Arguments arguments, Reply& reply);
void run_client_kill(Client& client, Arguments arguments, Reply& reply);
void run_client_unblock(Client& client, Arguments arguments, Reply& reply);

}  // namespace quorate::resp
