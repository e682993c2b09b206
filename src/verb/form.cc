// SPDX-License-Identifier: Apache-2.0
#include "verb/form.h"

namespace quorate::verb {

void FieldInput::check_number(const Field& field, uint64_t given, uint64_t stored) {
  if (stored != given) {
    source_.note(Status(Code::kInvalidArgument,
                        "'" + std::string(field.name) + "' must be a smaller number"));
  }
  if (given == 0 && !field.rule.no_zero.empty()) {
    source_.note(Status(Code::kInvalidArgument, std::string(field.rule.no_zero)));
  }
}

std::optional<size_t> FieldInput::choose(const Field& field, std::string_view word) {
  std::string known;
  for (size_t at = 0; at < field.choices.size(); ++at) {
    if (is_same_word(word, field.choices[at])) {
      return at;
    }
    known.append(known.empty() ? "" : ", ").append(field.choices[at]);
  }
  source_.note(
      Status(Code::kInvalidArgument, "'" + std::string(field.name) + "' must be one of " + known));
  return std::nullopt;
}

}  // namespace quorate::verb
