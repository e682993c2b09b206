// SPDX-License-Identifier: Apache-2.0
#include "base/parse.h"

#include <gtest/gtest.h>

namespace quorate {
namespace {

TEST(parse, all_spellings_of_a_size_are_powers_of_1024) {
  for (const char* const text :
       {"4g", "4G", "4gb", "4GB", "4GiB", "4096MiB", "4_096m", "4194304k", "4294967296"}) {
    EXPECT_EQ(parse_size(text), uint64_t{4} << 30) << text;
  }
  EXPECT_EQ(parse_size("2TB"), uint64_t{2} << 40);
  EXPECT_EQ(parse_size("0b"), 0U);
}

TEST(parse, a_malformed_or_huge_size_is_refused) {
  for (const char* const text : {"", "g", "_", "-1", "1.5g", "4 GB", "4gi", "4x", "4gbb",
                                 "8388608t", "9223372036854775808", "99999999999999999999"}) {
    EXPECT_EQ(parse_size(text), std::nullopt) << text;
  }
}

TEST(parse, a_setting_needs_a_unit_and_an_argument_has_whole_milliseconds) {
  const struct {
    const char* text;
    std::optional<Duration> setting;
    std::optional<Duration> argument;
  } kRows[] = {{"1500ms", Duration::millis(1'500), Duration::millis(1'500)},
               {"10m", Duration::seconds(600), Duration::seconds(600)},
               {"2h", Duration::seconds(7'200), Duration::seconds(7'200)},
               {"7d", Duration::seconds(604'800), Duration::seconds(604'800)},
               {"30", std::nullopt, Duration::seconds(30)},
               {"50us", Duration::micros(50), std::nullopt},
               {"1_000s", Duration::seconds(1'000), std::nullopt},
               {"106752d", kDurationOverflow, kDurationOverflow},
               {"", std::nullopt, std::nullopt},
               {"s", std::nullopt, std::nullopt},
               {"-1s", std::nullopt, std::nullopt},
               {"1.5s", std::nullopt, std::nullopt},
               {"1M", std::nullopt, std::nullopt}};
  for (const auto& row : kRows) {
    EXPECT_EQ(parse_duration(row.text, DurationSyntax::kSetting), row.setting) << row.text;
    EXPECT_EQ(parse_duration(row.text, DurationSyntax::kArgument), row.argument) << row.text;
  }
}

TEST(parse, an_address_round_trips) {
  for (const char* const text : {"[::1]:8001", "[fe80::1%eth0]:1", "10.0.0.1:9001", "db:0"}) {
    EXPECT_EQ(parse_address(text).value_or(Address()).text(), text);
  }
  EXPECT_EQ(parse_address("[::1]:8001"), (Address{"::1", 8001}));
}

TEST(parse, the_port_may_be_left_out_only_if_there_is_a_default) {
  EXPECT_EQ(parse_address("db", 6379), (Address{"db", 6379}));
  EXPECT_EQ(parse_address("[::1]", 6379), (Address{"::1", 6379}));
  EXPECT_EQ(parse_address("db:1", 6379), (Address{"db", 1}));
  for (const char* const text : {"", ":", "a", "a:", ":1", "a:b", "[]:1", "[::1]", "a:65536",
                                 "a:-1", "a b:1", "http://a:1"}) {
    EXPECT_EQ(parse_address(text), std::nullopt) << text;
  }
}

}  // namespace
}  // namespace quorate
