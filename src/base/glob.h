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

// A pattern compiled into a nondeterministic automaton, with one bit for each state (the shift-and
// algorithm). Matching takes linear time. Backtracking could need seconds, for example for the
// pattern *aaab and a text that is a long run of the letter a.
class Glob {
 public:
  // Returns nothing if the pattern is longer than limits::kRedisPatternBytesMax.
  [[nodiscard]] static std::optional<Glob> compile(std::string_view pattern);

  [[nodiscard]] bool matches(std::string_view text) const;
  // The work of matches() for each byte of the text, in operations on 64-bit words.
  [[nodiscard]] size_t cost_per_byte() const { return words_per_set_; }

 private:
  // A set of states. Bit n means that the first n elements of the pattern have matched. An element
  // matches one byte; a star is not an element, but lets a state stay active on any byte.
  using States = std::vector<uint64_t>;

  explicit Glob(std::string_view pattern);
  [[nodiscard]] bool matches_with_one_word(std::string_view text) const;

  size_t final_state_ = 0;    // the accepting state
  size_t words_per_set_ = 0;  // the number of 64-bit words in a set of states
  States star_states_;
  States states_by_byte_;  // for each byte: the states whose next element accepts it
};

// Returns the literal text before the pattern's first wildcard, with which every match begins:
// "user:" for "user:*".
[[nodiscard]] std::string literal_prefix(std::string_view pattern);

}  // namespace quorate
