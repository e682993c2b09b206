// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/edges/names.h"

namespace quorate::stream {
namespace {

// Puts `mark` around the text, and doubles each mark in it.
std::string between(std::string_view text, char mark) {
  std::string result(1, mark);
  for (const char c : text) {
    result.append(c == mark ? 2 : 1, c);
  }
  return result + mark;
}

}  // namespace

std::string quoted(std::string_view name) { return between(name, '"'); }
std::string literal(std::string_view text) { return between(text, '\''); }

}  // namespace quorate::stream
