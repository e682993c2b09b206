// SPDX-License-Identifier: Apache-2.0
// MachineVerbs: what a machine whose verbs are declared (rules.h) inherits, so that it can be
// hosted (registry.h): how its commands, queries and answers become bytes and come back.
#pragma once

#include <string>
#include <string_view>

#include "verb/bytes.h"
#include "verb/check.h"

namespace quorate::verb {

// Fails with kCorrupted if the bytes are no verb, and with another code if it is over the limits.
template <class Verbs>
[[nodiscard]] Result<Verbs> decode_verb(std::string_view bytes) {
  Verbs verb;
  if (!read_value(bytes, verb)) {
    return Status(Code::kCorrupted, "the bytes are no verb that this release knows");
  }
  RETURN_IF_ERROR(check(verb));
  return verb;
}

template <class CommandType, class QueryType, class AnswerType>
class MachineVerbs {
 public:
  using Command = CommandType;
  using Query = QueryType;
  using Answer = AnswerType;

  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes) {
    return decode_verb<Command>(bytes);
  }
  [[nodiscard]] static Result<Query> decode_query(std::string_view bytes) {
    return decode_verb<Query>(bytes);
  }
  // The format level of a command that this release has encoded.
  [[nodiscard]] static uint8_t level_of(std::string_view command) {
    return level_of_tag(static_cast<uint8_t>(command.front()), std::type_identity<Command>());
  }
  static void encode_answer(const Answer& answer, std::string& out) { write_answer(answer, out); }
};

}  // namespace quorate::verb
