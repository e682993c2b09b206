// SPDX-License-Identifier: Apache-2.0
// Glob patterns, as in KEYS, SCAN MATCH and CONFIG GET: ? * [a-z] [^a]. A backslash escapes the
// next character.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace quorate {

// A compiled pattern.
//
// Matching simulates an NFA with one bit per pattern position (the Shift-And algorithm), so it is
// linear in the length of the text. Backtracking would take seconds for a pattern such as *aaab and
// a long text of the same letter.
class Glob {
 public:
  explicit Glob(std::string_view pattern);
  [[nodiscard]] bool matches(std::string_view text) const;

 private:
  // Bit n is the position after the first n elements. A star is a flag on its position, and does
  // not count as an element.
  using Places = std::vector<uint64_t>;

  size_t end_ = 0;    // the accepting position
  size_t words_ = 0;  // 64-bit words per set of positions
  Places stars_;
  Places accepts_;  // for each byte value: the positions whose next element accepts it
};

[[nodiscard]] inline bool matches(std::string_view pattern, std::string_view text) {
  return Glob(pattern).matches(text);
}
// The common prefix of all texts that match.
[[nodiscard]] std::string literal_prefix(std::string_view pattern);

}  // namespace quorate
