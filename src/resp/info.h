// SPDX-License-Identifier: Apache-2.0
// INFO: what a node says of itself, in the sections and fields that Redis's clients and tools read.
#pragma once

#include "resp/command.h"

namespace quorate::resp {

// Needs the number of keys, which all groups have to be asked for.
void start_info(Client& client, Arguments arguments, Ticket ticket);
// LATENCY HISTOGRAM [command ...]
void run_latency_histogram(Client& client, Arguments arguments, Reply& reply);

}  // namespace quorate::resp
