// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/field_name.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// SQL compares names like this: letters outside ASCII have no case.
char small(char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c; }

}  // namespace

FoundName find_name(std::string_view name, const std::vector<std::string>& names) {
  FoundName found;
  for (size_t i = 0; i < names.size(); ++i) {
    if (names[i] == name) {
      return {i, true};
    }
    if (found.number == FoundName::kNone &&
        std::equal(name.begin(), name.end(), names[i].begin(), names[i].end(),
                   [](char one, char other) { return small(one) == small(other); })) {
      found.number = i;
    }
  }
  return found;
}

std::string json_text(std::string_view text) {
  constexpr std::string_view kDigits = "0123456789abcdef";
  std::string result = "\"";
  for (const char c : text) {
    if (static_cast<unsigned char>(c) < ' ') {
      result += {'\\', 'u', '0', '0', kDigits[c >> 4], kDigits[c & 15]};
    } else {
      result.append(c == '"' || c == '\\' ? 1 : 0, '\\') += c;
    }
  }
  return result + '"';
}

}  // namespace quorate::stream
