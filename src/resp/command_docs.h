// SPDX-License-Identifier: Apache-2.0
// COMMAND and its subcommands: the table of commands, for clients that route by it and for tools
// that help people type.
#pragma once

#include "resp/command.h"

namespace quorate::resp {

void run_command(Client& client, Arguments arguments, Reply& reply);
void run_command_count(Client& client, Arguments arguments, Reply& reply);
void run_command_info(Client& client, Arguments arguments, Reply& reply);
void run_command_docs(Client& client, Arguments arguments, Reply& reply);
void run_command_list(Client& client, Arguments arguments, Reply& reply);
void run_command_getkeys(Client& client, Arguments arguments, Reply& reply);
void run_command_getkeysandflags(Client& client, Arguments arguments, Reply& reply);

}  // namespace quorate::resp
