// SPDX-License-Identifier: Apache-2.0
// Glob: the patterns of KEYS, SCAN, PSUBSCRIBE and CONFIG GET. The special characters are ? * [a-z]
// and [^a]; a backslash escapes each of them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace quorate {

// A compiled pattern: a nondeterministic automaton with one bit for each state (shift-and).
// Matching takes linear time, whereas backtracking needs seconds for *aaab and a long run of the
// same letter.
class Glob {
 public:
  // Returns nothing if the pattern is longer than limits::kRedisPatternBytesMax.
  [[nodiscard]] static std::optional<Glob> compile(std::string_view pattern);

  [[nodiscard]] bool matches(std::string_view text) const;
  // The work of matches() for each byte of the text, in operations on 64-bit words.
  [[nodiscard]] size_t cost_per_byte() const { return words_; }

 private:
  // Bit n is the state after the first n elements. A star is not an element, but a loop on a state.
  using States = std::vector<uint64_t>;

  explicit Glob(std::string_view pattern);
  [[nodiscard]] bool matches_with_one_word(std::string_view text) const;

  size_t end_ = 0;    // the accepting state
  size_t words_ = 0;  // for one bit per state
  States stars_;
  States accepts_;  // for each byte: the states whose next element accepts it
};

// The common prefix of all texts that match.
[[nodiscard]] std::string literal_prefix(std::string_view pattern);

}  // namespace quorate
