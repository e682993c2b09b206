// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/streaming_regex.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::runner {
namespace {

bool finds(std::string_view pattern, std::string_view text) {
  const Result<StreamingRegex> compiled = StreamingRegex::compile(pattern);
  if (!compiled.ok()) {
    ADD_FAILURE() << pattern << ": " << compiled.status().message();
    return false;
  }
  RegexScanner whole(*compiled);
  whole.feed(text);
  RegexScanner pieces(*compiled);
  for (const char byte : text) {
    pieces.feed({&byte, 1});
  }
  const bool found = whole.finish();
  EXPECT_EQ(pieces.finish(), found) << pattern << " depends on how '" << text << "' arrives";
  return found;
}

struct PatternRow {
  const char* pattern;
  const char* text;
  bool found;
};

TEST(pattern, regular_expressions_follow_the_cmake_dialect) {
  const PatternRow rows[] = {{"ab", "xxabxx", true},
                             {"ab", "a b", false},
                             {"a.c", "a\nc", true},
                             {"^ab", "abx", true},
                             // ^ matches the start of the text, not of a line
                             {"^ab", "x\nab", false},
                             {"ab$", "xab", true},
                             {"ab$", "ab\n", false},
                             {"^$", "", true},
                             {"a+b", "aaab", true},
                             {"a+b", "b", false},
                             {"a*b", "b", true},
                             {"ab?c", "ac", true},
                             {"(ab)+c", "ababc", true},
                             {"x(a|bc|)y", "xy", true},
                             {"x(a|bc)y", "xbcy", true},
                             {"one|two", "it is two", true},
                             {"[a-c]x", "bx", true},
                             {"[^a-c]x", "bx", false},
                             {"[]]", "]", true},
                             {"[a-]", "-", true},
                             {"\\[  SKIPPED \\]", "[  SKIPPED ] a.b", true},
                             {"a{2}", "aa", false},  // the dialect has no repetition counts
                             {"a{2}", "a{2}", true},
                             {"\\d", "5", false},
                             {"(a*)*b", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaac", false}};
  for (const PatternRow& row : rows) {
    EXPECT_EQ(finds(row.pattern, row.text), row.found) << row.pattern << " in " << row.text;
  }
}

TEST(pattern, the_error_for_an_invalid_expression_gives_the_reason) {
  const std::pair<const char*, const char*> rows[] = {
      {"(a", "a '(' has no ')'"},
      {"a)", "a ')' has no '('"},
      {"[a", "a '[' has no ']'"},
      {"*a", "nothing to repeat before '*'"},
      {"a\\", "the pattern ends with a backslash"},
      {"[b-a]", "a range in [] ends before it begins"}};
  for (const auto& [pattern, error] : rows) {
    EXPECT_EQ(StreamingRegex::compile(pattern).status().message(), error) << pattern;
  }
  EXPECT_FALSE(StreamingRegex::compile(std::string(100'000, '(')).ok());
}

}  // namespace
}  // namespace quorate::runner
