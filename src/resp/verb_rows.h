// SPDX-License-Identifier: Apache-2.0
// Generates Redis commands such as QUEUE.EXTEND from the request structs (verbs) that the services
// declare. Required fields become positional arguments, and the others named options. A command
// that does not fit this convention is written by hand in the service's folder, such as
// service/queue/api, and replaces the generated one.
#pragma once

#include <span>
#include <vector>

#include "resp/client.h"
#include "resp/command.h"
#include "resp/table.h"
#include "verb/api.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::resp {

// Generates the command table rows for the services. `exceptions` lists the hand-written commands,
// for which no row is generated. The rows refer to memory that is never freed, so call this only
// once.
[[nodiscard]] std::vector<Row> verb_rows(std::span<const verb::ServiceInfo> services,
                                         Table::Families exceptions);

// Returns the caller, and the options that ONCE and FENCE have set for the current command.
[[nodiscard]] verb::CallOptions call_options(const Client& client);
// Reserves the reply slot for a write to the object `name`, such as a queue. The write is ordered
// like a write to a key of that name. Returns nullopt if it must wait for earlier commands.
[[nodiscard]] std::optional<Ticket> begin_write_of(Client& client, std::string_view name);

}  // namespace quorate::resp
