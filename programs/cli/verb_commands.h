// SPDX-License-Identifier: Apache-2.0
// Generates a command-line command for each verb (a command or query that a service declares).
// Required fields are positional arguments and the others are flags: "quorate queue extend JOBS
// RECEIPT... --lease 5m". A command that does not fit this convention, for example because it reads
// files or prints a table, is written in the service's folder, such as service/queue/frontend, and
// replaces the generated one.
#pragma once

#include <boost/json/object.hpp>
#include <deque>
#include <span>
#include <string>
#include <vector>

#include "programs/cli/command_context.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::cli {

// Returns the hand-written commands in `overrides`, followed by generated commands for the
// service's other verbs. Call this only once per service, because it allocates memory that is never
// freed.
[[nodiscard]] std::vector<Command> verb_commands(const verb::ServiceInfo& service,
                                                 std::span<const Command> overrides);
[[nodiscard]] ExitCode run_verb(const VerbCommand& command, CommandContext& context);

// Returns the name of the flag for a field, such as "--keep-ttl" for keep_ttl.
[[nodiscard]] std::string flag_name_of(const verb::FieldInfo& field);
// Returns the command-line flag for a field, including the help text. The result points to strings
// that are added to `texts`, so `texts` must outlive the result.
[[nodiscard]] FlagSpec make_flag_spec(const verb::FieldInfo& field, std::deque<std::string>& texts);
// Formats a response for people, with the verb's template (Verb::cli_text). Without a template, it
// lists the fields.
[[nodiscard]] std::string summary_text_of(const verb::Verb& verb,
                                          const boost::json::object& answer);

}  // namespace quorate::cli
