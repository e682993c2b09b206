// SPDX-License-Identifier: Apache-2.0
#include "meta/commands.h"

#include <algorithm>

#include "base/caller.h"
#include "meta/format.h"
#include "state/registry.h"

namespace quorate::meta {

uint8_t level_of(const Command& command) {
  const auto denies_scripting = [](const Grant& grant) {
    return (grant.denied_categories & rights::kScripting) != 0;
  };
  if (const auto* const put = std::get_if<PutPrincipal>(&command);
      put != nullptr && std::ranges::any_of(put->principal.grants, denies_scripting)) {
    return kLevel6;
  }
  if (std::holds_alternative<MoveLeaders>(command)) {
    return kLevel6;
  }
  return command.index() >= verb::position_of<CreateKeyspace, Command>() ? kLevel4 : 0;
}

std::string encode_command(const Command& command) {
  std::string out;
  encode(command, out);
  return out;
}

Result<Command> decode_command(std::string_view bytes) {
  Command command;
  if (!decode(bytes, command)) {
    return Status(Code::kCorrupted, "cannot decode a command of the meta group");
  }
  return command;
}

std::string encode_query(const Query& query) {
  std::string out;
  encode(query, out);
  return out;
}

Result<Query> decode_query(std::string_view bytes) {
  Query query;
  if (!decode(bytes, query)) {
    return Status(Code::kInvalidArgument, "cannot decode a query of the meta group");
  }
  return query;
}

void encode_answer(const Answer& answer, std::string& out) {
  encode_status(answer.status(), out);
  if (answer.ok()) {
    encode(*answer, out);
  }
}

Answer decode_answer(std::string_view bytes) {
  Reader reader(bytes);
  RETURN_IF_ERROR(decode_status(reader));
  Success success;
  if (!decode(reader.rest(), success)) {
    return Status(Code::kCorrupted, "cannot decode a response of the meta group");
  }
  return success;
}

}  // namespace quorate::meta
