// SPDX-License-Identifier: Apache-2.0
// The commands of every service whose verbs are declared: "quorate queue extend JOBS RECEIPT...
// --lease 5m", with required fields as words and the others as flags. What does not fit this
// convention, such as a command that reads files or prints a table, is a function in the folder of
// the service (service/queue/api, say), which takes the place of the generic one.
#pragma once

#include <boost/json/object.hpp>
#include <deque>
#include <span>
#include <string>
#include <vector>

#include "cli/session.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::cli {

// The exceptions come first, then the other verbs of the service. The commands refer to memory
// that is never freed, so call this once for each service.
[[nodiscard]] std::vector<Command> verb_commands(const verb::ServiceInfo& service,
                                                 std::span<const Command> exceptions);
[[nodiscard]] Exit run_verb(const VerbCommand& command, Session& session);

// "--keep-ttl" for the field keep_ttl.
[[nodiscard]] std::string flag_of(const verb::FieldInfo& field);
// That flag with its help; it views `texts`.
[[nodiscard]] Flag flag_for(const verb::FieldInfo& field, std::deque<std::string>& texts);
// The text for an answer, as Verb::said has it.
[[nodiscard]] std::string said_of(const verb::Verb& verb, const boost::json::object& answer);

}  // namespace quorate::cli
