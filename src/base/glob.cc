// SPDX-License-Identifier: Apache-2.0
#include "base/glob.h"

#include <algorithm>
#include <bitset>

#include "base/limits.h"

namespace quorate {
namespace {

// A pattern with more elements is longer than any key, and matches nothing.
constexpr size_t kElementsMax = limits::kKeyBytesMax;

// The bytes that one element of a pattern accepts.
using Accepted = std::bitset<256>;

uint8_t byte_at(std::string_view pattern, size_t at) { return static_cast<uint8_t>(pattern[at]); }

// Parses a character class and advances `at` past it. An unclosed class ends with the pattern.
Accepted read_class(std::string_view pattern, size_t& at) {
  ++at;
  const bool is_negated = at < pattern.size() && pattern[at] == '^';
  at += is_negated ? 1 : 0;
  Accepted accepted;
  while (at < pattern.size() && pattern[at] != ']') {
    if (pattern[at] == '\\' && at + 1 < pattern.size()) {
      accepted.set(byte_at(pattern, ++at));
    } else if (at + 2 < pattern.size() && pattern[at + 1] == '-') {
      const auto [low, high] = std::minmax({byte_at(pattern, at), byte_at(pattern, at + 2)});
      for (size_t byte = low; byte <= high; ++byte) {
        accepted.set(byte);
      }
      at += 2;
    } else {
      accepted.set(byte_at(pattern, at));
    }
    ++at;
  }
  at += at < pattern.size() ? 1 : 0;
  return is_negated ? ~accepted : accepted;
}

Accepted read_element(std::string_view pattern, size_t& at) {
  if (pattern[at] == '[') {
    return read_class(pattern, at);
  }
  if (pattern[at] == '?') {
    ++at;
    return Accepted().set();
  }
  at += pattern[at] == '\\' && at + 1 < pattern.size() ? 1 : 0;
  return Accepted().set(byte_at(pattern, at++));
}

}  // namespace

Glob::Glob(std::string_view pattern) {
  std::vector<Accepted> elements;
  std::vector<size_t> stars;
  for (size_t at = 0; at < pattern.size() && elements.size() <= kElementsMax;) {
    if (pattern[at] != '*') {
      elements.push_back(read_element(pattern, at));
      continue;
    }
    if (stars.empty() || stars.back() != elements.size()) {
      stars.push_back(elements.size());
    }
    ++at;
  }
  end_ = elements.size();
  words_ = end_ / 64 + 1;
  stars_.resize(words_);
  accepts_.resize(256 * words_);
  for (const size_t place : stars) {
    stars_[place / 64] |= uint64_t{1} << (place % 64);
  }
  for (size_t place = 0; place < end_; ++place) {
    for (size_t byte = 0; byte < 256; ++byte) {
      accepts_[byte * words_ + place / 64] |= uint64_t{elements[place][byte]} << (place % 64);
    }
  }
}

bool Glob::matches(std::string_view text) const {
  if (end_ > std::min(text.size(), kElementsMax)) {
    return false;  // each element takes a byte
  }
  Places places(words_);
  places[0] = 1;
  for (const char byte : text) {
    const uint64_t* const accepts = &accepts_[static_cast<uint8_t>(byte) * words_];
    uint64_t carried = 0;
    uint64_t any = 0;
    for (size_t at = 0; at < words_; ++at) {
      const uint64_t advancing = places[at] & accepts[at];
      places[at] = (places[at] & stars_[at]) | (advancing << 1) | carried;
      carried = advancing >> 63;
      any |= places[at];
    }
    if (any == 0) {
      return false;
    }
  }
  return (places[end_ / 64] >> (end_ % 64) & 1) != 0;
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
