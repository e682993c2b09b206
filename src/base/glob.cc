// SPDX-License-Identifier: Apache-2.0
#include "base/glob.h"

#include <algorithm>
#include <array>
#include <bit>

#include "base/limits.h"

namespace quorate {
namespace {

// A bitmap of the byte values that match one element of a pattern, such as "a", "?" or "[a-z]".
struct ByteSet {
  std::array<uint64_t, 4> words = {};

  void add(size_t byte) { words[byte / 64] |= uint64_t{1} << (byte % 64); }
  void add_range(size_t low, size_t high) {
    for (size_t word = low / 64; word <= high / 64; ++word) {
      const uint64_t from_low = ~uint64_t{0} << (word == low / 64 ? low % 64 : 0);
      const uint64_t to_high = ~uint64_t{0} >> (word == high / 64 ? 63 - high % 64 : 0);
      words[word] |= from_low & to_high;
    }
  }
  void invert() {
    for (uint64_t& word : words) {
      word = ~word;
    }
  }
};

uint8_t byte_at(std::string_view pattern, size_t at) { return static_cast<uint8_t>(pattern[at]); }

// Parses a character class such as [a-z], and moves `at` past it. A class without a closing bracket
// extends to the end of the pattern.
ByteSet read_class(std::string_view pattern, size_t& at) {
  ++at;
  const bool is_negated = at < pattern.size() && pattern[at] == '^';
  if (is_negated) {
    ++at;
  }
  ByteSet accepted;
  while (at < pattern.size() && pattern[at] != ']') {
    if (pattern[at] == '\\' && at + 1 < pattern.size()) {
      accepted.add(byte_at(pattern, ++at));
    } else if (at + 2 < pattern.size() && pattern[at + 1] == '-') {
      const auto [low, high] = std::minmax({byte_at(pattern, at), byte_at(pattern, at + 2)});
      accepted.add_range(low, high);
      at += 2;
    } else {
      accepted.add(byte_at(pattern, at));
    }
    ++at;
  }
  if (at < pattern.size()) {
    ++at;
  }
  if (is_negated) {
    accepted.invert();
  }
  return accepted;
}

ByteSet read_element(std::string_view pattern, size_t& at) {
  if (pattern[at] == '[') {
    return read_class(pattern, at);
  }
  ByteSet accepted;
  if (pattern[at] == '?') {
    ++at;
    accepted.invert();
    return accepted;
  }
  if (pattern[at] == '\\' && at + 1 < pattern.size()) {
    ++at;
  }
  accepted.add(byte_at(pattern, at++));
  return accepted;
}

}  // namespace

std::optional<Glob> Glob::compile(std::string_view pattern) {
  if (pattern.size() > limits::kRedisPatternBytesMax) {
    return std::nullopt;
  }
  return Glob(pattern);
}

// Compiles the pattern into a nondeterministic automaton with one state (one bit) per element, such
// as "a", "?" or "[a-z]". The pattern's length is an upper bound on the number of elements.
//
// PUBLISH compiles every subscribed pattern, so an element that accepts many bytes must not cost
// more than a letter. An element therefore marks only the bytes at which its answer differs from
// that for the previous byte. One pass at the end turns these differences into the table.
Glob::Glob(std::string_view pattern)
    : words_per_set_(pattern.size() / 64 + 1),
      star_states_(words_per_set_),
      states_by_byte_(256 * words_per_set_) {
  for (size_t at = 0; at < pattern.size();) {
    const uint64_t state = uint64_t{1} << (final_state_ % 64);
    if (pattern[at] == '*') {
      star_states_[final_state_ / 64] |= state;
      ++at;
      continue;
    }
    const ByteSet accepted = read_element(pattern, at);
    uint64_t carry = 0;
    for (size_t word = 0; word < accepted.words.size(); ++word) {
      const uint64_t bits = accepted.words[word];
      for (uint64_t range_boundaries = bits ^ (bits << 1 | carry); range_boundaries != 0;
           range_boundaries &= range_boundaries - 1) {
        const size_t byte = 64 * word + static_cast<size_t>(std::countr_zero(range_boundaries));
        states_by_byte_[byte * words_per_set_ + final_state_ / 64] |= state;
      }
      carry = bits >> 63;
    }
    ++final_state_;
  }
  const size_t words = words_per_set_;
  for (size_t word = 0; word < words; ++word) {
    uint64_t states = 0;
    for (size_t byte = 0; byte < 256; ++byte) {
      states ^= states_by_byte_[byte * words + word];
      states_by_byte_[byte * words + word] = states;
    }
  }
}

bool Glob::matches(std::string_view text) const {
  if (final_state_ > text.size()) {
    return false;  // each element consumes a byte
  }
  if (words_per_set_ == 1) {
    return matches_with_one_word(text);
  }
  States states(words_per_set_);
  states[0] = 1;
  for (const char byte : text) {
    const uint64_t* const accepts = &states_by_byte_[static_cast<uint8_t>(byte) * words_per_set_];
    uint64_t carry = 0;
    uint64_t any_active = 0;
    for (size_t at = 0; at < words_per_set_; ++at) {
      const uint64_t advancing = states[at] & accepts[at];
      states[at] = (states[at] & star_states_[at]) | (advancing << 1) | carry;
      carry = advancing >> 63;
      any_active |= states[at];
    }
    if (any_active == 0) {
      return false;
    }
  }
  return (states[final_state_ / 64] >> (final_state_ % 64) & 1) != 0;
}

// The fast path for the usual case of a pattern shorter than 64 bytes. The active states of the
// matching automaton then fit into one 64-bit mask.
bool Glob::matches_with_one_word(std::string_view text) const {
  const uint64_t stars = star_states_[0];
  uint64_t states = 1;
  for (size_t at = 0; at < text.size() && states != 0; ++at) {
    states = (states & stars) | (states & states_by_byte_[byte_at(text, at)]) << 1;
  }
  return (states >> final_state_ & 1) != 0;
}

std::string literal_prefix(std::string_view pattern) {
  std::string prefix;
  for (size_t at = 0; at < pattern.size(); ++at) {
    if (pattern[at] == '*' || pattern[at] == '?' || pattern[at] == '[') {
      break;
    }
    if (pattern[at] == '\\' && at + 1 < pattern.size()) {
      ++at;
    }
    prefix += pattern[at];
  }
  return prefix;
}

}  // namespace quorate
