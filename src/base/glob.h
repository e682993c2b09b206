// SPDX-License-Identifier: Apache-2.0
// The patterns of KEYS, SCAN and HSCAN MATCH and CONFIG GET: ? * [a-z] [^a], each of which a
// backslash escapes.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace quorate {

// A pattern that many texts are compared with.
//
// The text may have got to several places of the pattern, because a star takes any part of it. All
// of them advance together, a bit for each. To try them one after the other would take seconds for
// a pattern such as *aaab and a long text of the same letter.
class Glob {
 public:
  explicit Glob(std::string_view pattern);
  [[nodiscard]] bool matches(std::string_view text) const;

 private:
  // Bit n is the place behind the first n elements. A star is no element, but a mark on its place.
  using Places = std::vector<uint64_t>;

  size_t end_ = 0;    // the last place
  size_t words_ = 0;  // of all places
  Places stars_;
  Places accepts_;  // for each byte: the places whose next element accepts it
};

[[nodiscard]] inline bool matches(std::string_view pattern, std::string_view text) {
  return Glob(pattern).matches(text);
}
// The common prefix of all texts that match.
[[nodiscard]] std::string literal_prefix(std::string_view pattern);

}  // namespace quorate
