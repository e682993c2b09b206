// SPDX-License-Identifier: Apache-2.0
// Generates Redis commands such as QUEUE.EXTEND from the request structs (verbs) that the services
// declare. Required fields become positional arguments, and the others named options. A command
// that does not fit this convention is written by hand in the service's folder, such as
// service/queue/frontend, and replaces the generated one.
#pragma once

#include <span>
#include <vector>

#include "resp/client/client.h"
#include "resp/commands/command_spec.h"
#include "resp/commands/command_table.h"
#include "verb/api.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::resp {

// Generates the entries (rows) of the Redis command table for the services' requests. `handwritten`
// lists the hand-written commands, for which no row is generated. Call this function only once,
// because it allocates memory that is never freed.
[[nodiscard]] std::vector<CommandSpec> verb_specs(std::span<const verb::ServiceInfo> services,
                                                  CommandTable::Families handwritten);

// Returns the options for the client's current command: the caller's identity, the idempotency key
// (set with ONCE), and the fencing token (set with FENCE).
[[nodiscard]] verb::CallOptions call_options(const Client& client);
// Reserves the reply slot for a write to the object `name`, such as a queue. Within the client's
// pipeline, the write is ordered as if it wrote a Redis key called `name`. Returns nullopt if the
// write must wait for the client's earlier commands.
[[nodiscard]] std::optional<ReplyTicket> begin_write_of(Client& client, std::string_view name);

}  // namespace quorate::resp
