// SPDX-License-Identifier: Apache-2.0
// VerbMachineBase: a base class for state machines whose commands and queries ("verbs") are
// declared as described in rules.h. It provides the decoding and encoding functions that registry.h
// requires.
#pragma once

#include <string>
#include <string_view>

#include "verb/bytes.h"
#include "verb/check.h"

namespace quorate::verb {

// Decodes and validates a command or query. Fails with kCorrupted if this release does not know the
// encoding, and with the error of check() if a field violates its limits.
template <class Verbs>
[[nodiscard]] Result<Verbs> decode_verb(std::string_view bytes) {
  Verbs verb;
  if (!read_value(bytes, verb)) {
    return Status(Code::kCorrupted, "the encoding of the operation is invalid");
  }
  RETURN_IF_ERROR(check(verb));
  return verb;
}

template <class CommandType, class QueryType, class AnswerType>
class VerbMachineBase {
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
  // Returns the format level (see state::kFormatLevel) that a node must support to apply `command`.
  // REQUIRES: `command` was encoded by this release.
  [[nodiscard]] static uint8_t level_of(std::string_view command) {
    return level_of_tag(static_cast<uint8_t>(command.front()), std::type_identity<Command>());
  }
  static void encode_answer(const Answer& answer, std::string& out) { write_answer(answer, out); }
};

}  // namespace quorate::verb
