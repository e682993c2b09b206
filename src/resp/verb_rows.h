// SPDX-License-Identifier: Apache-2.0
// Generates the Redis commands of every service with declared verbs: SERVICE.VERB, with required
// fields by position and the others by name. A command that does not fit this convention is written
// in the service's folder, such as service/queue/api, and replaces the generated one.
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

// Leaves out those whose names are among the exceptions. The rows refer to memory that is never
// freed, so call this once.
[[nodiscard]] std::vector<Row> verb_rows(std::span<const verb::ServiceInfo> services,
                                         Table::Families exceptions);

// The options of the present command, from ONCE and FENCE.
[[nodiscard]] verb::CallOptions call_options(const Client& client);
// Nothing while what is under way has to end first. A name lives, and waits, like a key.
[[nodiscard]] std::optional<Ticket> begin_write_of(Client& client, std::string_view name);

}  // namespace quorate::resp
