// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/edges/names.h"

#include "base/text.h"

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

std::string as_text(std::string_view bytes) {
  if (is_utf8(bytes)) {
    return std::string(bytes);
  }
  constexpr std::string_view kDigits = "0123456789ABCDEF";
  std::string text;
  for (const unsigned char byte : bytes) {
    if (byte >= ' ' && byte <= '~' && byte != '\\') {
      text += static_cast<char>(byte);
    } else {
      text += {'\\', 'x', kDigits[byte >> 4], kDigits[byte & 15]};
    }
  }
  return text;
}

}  // namespace quorate::stream
