// SPDX-License-Identifier: Apache-2.0
// The encoding of the meta group's values: a version byte, followed by the standard encoding of
// declared structs (verb/bytes.h).
#pragma once

#include <string>
#include <string_view>

#include "verb/bytes.h"

namespace quorate::meta {

inline constexpr uint8_t kFormatVersion = 2;

template <class T>
void encode(const T& value, std::string& out) {
  out.push_back(static_cast<char>(kFormatVersion));
  write_value(value, out);
}

// Returns false unless `bytes` holds one encoded T and nothing else. After a failure, `value` is
// unspecified.
template <class T>
[[nodiscard]] bool decode(std::string_view bytes, T& value) {
  return !bytes.empty() && static_cast<uint8_t>(bytes.front()) == kFormatVersion &&
         read_value(bytes.substr(1), value);
}

}  // namespace quorate::meta
