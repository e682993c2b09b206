// SPDX-License-Identifier: Apache-2.0
#include "redis/number/score.h"

#include <gtest/gtest.h>

#include <array>

#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

constexpr uint8_t kLongDigitsLevel = Score::kShortestDigitsLevel - 1;

TEST(score, the_format_level_decides_on_the_digits) {
  constexpr std::array<std::string_view, 2> kShortAndLongTexts[] = {
      {"19.99", "19.989999999999998"},
      {"-0.000001", "-9.9999999999999995e-07"},
      {"1e-7", "9.9999999999999995e-08"},
      {"0.0012345", "0.0012344999999999999"},
      {"1799490134.364", "1799490134.3640001"},
      {"1.7994901343645e+4", "17994.901343645"},
      {"100000000000000000", "1e+17"},
      {"12345678901230000000", "1.234567890123e+19"},
      {"1e+19", "1e+19"},
      {"5e-324", "4.9406564584124654e-324"},
      {"-0", "-0"},
      {"-inf", "-inf"}};
  for (const auto& [short_text, long_text] : kShortAndLongTexts) {
    const Score score = *Score::parse(short_text);
    EXPECT_EQ(score.text(Score::kShortestDigitsLevel), short_text);
    EXPECT_EQ(score.text(kLongDigitsLevel), long_text);
  }
}

TEST(score, commands_keep_their_replies_and_effects_until_format_level_6) {
  for (const bool is_new : {false, true}) {
    Harness harness;
    harness.level = is_new ? Score::kShortestDigitsLevel : kLongDigitsLevel;
    EXPECT_EQ(harness("zincrby z 19.99 book"), is_new ? "19.99" : "19.989999999999998");
    EXPECT_EQ(harness("set k v ifeq old nx"), is_new ? "-ERR syntax error" : "_");
    EXPECT_EQ(harness("xadd s 1-1 f v"), "1-1");
    EXPECT_EQ(harness("xgroup create s g $ entriesread 9"), "+OK");
    EXPECT_TRUE(harness("xinfo groups s").ends_with(is_new ? ":1 lag :0" : ":9 lag :-8"));
  }
}

}  // namespace
}  // namespace quorate::redis
