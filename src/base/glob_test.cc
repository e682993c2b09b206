// SPDX-License-Identifier: Apache-2.0
#include "base/glob.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "base/limits.h"
#include "base/prng.h"

namespace quorate {
namespace {

bool matches(std::string_view pattern, std::string_view text) {
  return Glob::compile(pattern).value().matches(text);
}

struct GlobCase {
  std::string_view pattern;
  std::string_view text;
  bool matches;
};

TEST(glob, a_pattern_matches_the_whole_text) {
  constexpr GlobCase kCases[] = {{"", "", true},
                                 {"", "a", false},
                                 {"*", "", true},
                                 {"*", "abc", true},
                                 {"a*", "abc", true},
                                 {"a*", "bc", false},
                                 {"*c", "abcc", true},
                                 {"*c", "abcd", false},
                                 {"a*b*c", "a-b-b-c", true},
                                 {"a?c", "abc", true},
                                 {"a?c", "ac", false},
                                 {"[a-c]x", "bx", true},
                                 {"[c-a]x", "bx", true},
                                 {"[^a-c]x", "bx", false},
                                 {"[^a]", "b", true},
                                 {"[ab", "b", true},
                                 {"[]", "]", false},
                                 {"[\\]]", "]", true},
                                 {"\\*", "*", true},
                                 {"\\*", "a", false},
                                 {"a\\", "a\\", true},
                                 {"\xff?", "\xff\xfe", true}};
  for (const GlobCase& each : kCases) {
    EXPECT_EQ(matches(each.pattern, each.text), each.matches) << each.pattern << " " << each.text;
  }
}

TEST(glob, a_range_accepts_exactly_its_bytes) {
  constexpr int kBounds[] = {0, 1, 63, 64, 65, 127, 128, 191, 192, 254, 255};
  for (const int low : kBounds) {
    for (const int high : kBounds) {
      const std::string range = {static_cast<char>(low), '-', static_cast<char>(high), ']'};
      for (int byte = 0; byte < 256; ++byte) {
        const std::string text(1, static_cast<char>(byte));
        const bool is_inside = std::min(low, high) <= byte && byte <= std::max(low, high);
        ASSERT_EQ(matches("[" + range, text), is_inside) << low << " " << high << " " << byte;
        ASSERT_EQ(matches("[^" + range, text), !is_inside) << low << " " << high << " " << byte;
      }
    }
  }
}

// Reference implementation: tries every substring that a star could match.
bool matches_slowly(std::string_view pattern, std::string_view text) {
  if (pattern.empty()) {
    return text.empty();
  }
  if (pattern[0] == '*') {
    return matches_slowly(pattern.substr(1), text) ||
           (!text.empty() && matches_slowly(pattern, text.substr(1)));
  }
  return !text.empty() && (pattern[0] == '?' || pattern[0] == text[0]) &&
         matches_slowly(pattern.substr(1), text.substr(1));
}

TEST(glob, long_patterns_match_like_short_ones) {
  Prng prng(5);
  int matched = 0;
  for (int round = 0; round < 500; ++round) {
    std::string text;
    std::string pattern;
    for (uint64_t left = 20 + prng.below(120); left > 0; --left) {
      text += prng.bernoulli(1, 9) ? 'b' : 'a';
      if (!prng.bernoulli(1, 60)) {
        pattern += prng.bernoulli(1, 30) ? '?' : text.back();
      } else if (pattern.empty() || std::count(pattern.begin(), pattern.end(), '*') < 3) {
        pattern += '*';
      }
    }
    if (prng.bernoulli(1, 2)) {
      text[prng.below(text.size())] = 'b';
    }
    const bool expected = matches_slowly(pattern, text);
    matched += expected ? 1 : 0;
    ASSERT_EQ(matches(pattern, text), expected) << pattern << " " << text;
  }
  EXPECT_GT(matched, 50);
  EXPECT_LT(matched, 450);
}

TEST(glob, a_pattern_has_at_most_4096_bytes) {
  const std::string key(limits::kKeyBytesMax, 'a');
  EXPECT_TRUE(matches(std::string(limits::kRedisPatternBytesMax, '?'), key));
  EXPECT_FALSE(Glob::compile(std::string(limits::kRedisPatternBytesMax + 1, '*')).has_value());
}

}  // namespace
}  // namespace quorate
