// SPDX-License-Identifier: Apache-2.0
#include "service/task/names.h"

#include <charconv>

#include "base/codec.h"
#include "base/hash.h"

namespace quorate::service::task {

std::string text_of(const AttemptId& attempt) {
  return std::to_string(attempt.run.value()) + "-" + std::to_string(attempt.task.value()) + "-" +
         std::to_string(attempt.token.value());
}

Result<AttemptId> AttemptId::parse(std::string_view text) {
  uint64_t numbers[3] = {};
  const char* at = text.data();
  const char* const end = at + text.size();
  bool is_valid = !text.empty();
  for (size_t n = 0; n < 3 && is_valid; ++n) {
    const auto [next, error] = std::from_chars(at, end, numbers[n]);
    const bool is_last = n == 2;
    is_valid = error == std::errc() && numbers[n] != 0 &&
               (is_last ? next == end : next != end && *next == '-');
    at = is_last ? next : next + (is_valid ? 1 : 0);
  }
  if (!is_valid || numbers[1] > UINT32_MAX) {
    return Status(Code::kInvalidArgument,
                  "an attempt must look like 3-17-4711, as take returned it");
  }
  return AttemptId{RunNumber(numbers[0]), TaskNumber(static_cast<uint32_t>(numbers[1])),
                   Sequence(numbers[2])};
}

std::string make_wait_key(char kind, std::string_view pool, std::string_view name, Sequence after) {
  std::string subject(1, kind);
  Writer writer(subject);
  writer.bytes(pool);
  writer.bytes(name);
  writer.id(after);
  return subject;
}

uint64_t change_tag_of(std::string_view pool, std::string_view name) {
  return hash64(name, hash64(pool));
}

}  // namespace quorate::service::task
