// SPDX-License-Identifier: Apache-2.0
// ReplyElement: one element of an encoded reply, for code that reads replies.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/text.h"

namespace quorate::redis {

struct ReplyElement {
  // The RESP type byte: + - : $ * _ # , ( = % ~ > |. The nulls of RESP2 are reported as '_', too.
  char kind = 0;
  std::string_view text = {};
  int64_t number = 0;  // an integer's value, or the size of an aggregate whose elements follow
};

// Consumes the next part from the front of `bytes`. Returns false, and consumes nothing, if that
// part is incomplete or malformed.
[[nodiscard]] inline bool consume_element(std::string_view& bytes, ReplyElement& element) {
  constexpr std::string_view kCrlf = "\r\n";
  const size_t line_end = bytes.find(kCrlf);
  if (line_end == std::string_view::npos || line_end == 0) {
    return false;
  }
  element = {.kind = bytes.front(), .text = bytes.substr(1, line_end - 1)};
  size_t size = line_end + kCrlf.size();
  if (std::string_view(":$=*%~>|").contains(element.kind) &&
      !parse_whole_number(element.text, element.number)) {
    return false;
  }
  if (element.kind != ':' && element.number < 0) {
    element = {.kind = '_'};
  } else if (element.kind == '$' || element.kind == '=') {
    if (bytes.size() - size < static_cast<uint64_t>(element.number) + kCrlf.size()) {
      return false;
    }
    element.text = bytes.substr(size, static_cast<size_t>(element.number));
    size += element.text.size() + kCrlf.size();
  }
  bytes.remove_prefix(size);
  return true;
}

}  // namespace quorate::redis
