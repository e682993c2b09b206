// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::cli {
namespace {

TEST(metrics_text, is_summed_over_labels) {
  const MetricSums sums = sum_metrics(
      "# HELP a Text 7\n"
      "# TYPE a counter\n"
      "a{x=\"1 2\",y=\"}\"} 3\n"
      "a{x=\"2\"} 4.5\n"
      "b 1e3\n"
      "c nonsense\n"
      "\n"
      "d");
  EXPECT_EQ(sums, (MetricSums{{"a", 7.5}, {"b", 1000}}));
}

TEST(table, columns_are_as_wide_as_their_widest_cell) {
  EXPECT_EQ(table({{"a", "bbb"}, {"cc", "d"}}), "a   bbb\ncc  d\n");
  EXPECT_EQ(table({{"a", "bbb"}, {"cc", "d"}}, 1), "a   bbb\ncc    d\n");
  EXPECT_EQ(table({}), "");
}

TEST(table, characters_are_counted_and_not_their_bytes) {
  EXPECT_EQ(table({{"\xc3\xa4", "b"}, {"cc", "d"}}), "\xc3\xa4   b\ncc  d\n");
}

TEST(requests, durations_are_printed_with_at_most_two_units) {
  const std::pair<uint64_t, const char*> rows[] = {
      {0, "0 s"},         {4'200, "4200 ms"},      {30'000, "30 s"},
      {300'000, "5 min"}, {605'400, "10 min 5 s"}, {5'400'000, "1 h 30 min"},
      {3'601'000, "1 h"}, {90'061'000, "1 d 1 h"}, {604'800'000, "7 d"}};
  for (const auto& [millis, text] : rows) {
    EXPECT_EQ(format_duration(millis), text);
  }
}

TEST(wrap, texts_are_broken_into_lines_of_80_columns) {
  const std::string word(39, 'w');
  EXPECT_EQ(wrapped(word + " " + word + "w " + word), word + " " + word + "w\n" + word + "\n");
  EXPECT_EQ(wrapped(word + " " + word, 2), word + "\n  " + word + "\n");
  EXPECT_EQ(wrapped(std::string(90, 'w') + " w"), std::string(90, 'w') + "\nw\n");
  EXPECT_EQ(wrapped_paragraphs("a\nb:\n  c\n\nd\ne"), "a b:\n  c\n\nd e\n");
  EXPECT_EQ(format_help_entry("  --a", "text", 8), "  --a   text\n");
  EXPECT_EQ(format_help_entry("  --long", "text", 8), "  --long\n        text\n");
}

TEST(table, columns_are_dropped_in_priority_order_until_a_line_fits) {
  const std::vector<std::vector<std::string>> rows = {{"node", "log", "cpu", "sent"},
                                                      {"1", "20k", "7%", "1000k"}};
  const std::string_view first_to_go[] = {"sent", "log"};
  EXPECT_EQ(fit_to_width(rows, first_to_go, 21), rows);
  EXPECT_EQ(table(fit_to_width(rows, first_to_go, 20)), "node  log  cpu\n1     20k  7%\n");
  EXPECT_EQ(table(fit_to_width(rows, first_to_go, 13)), "node  cpu\n1     7%\n");
  EXPECT_EQ(table(fit_to_width(rows, first_to_go, 3)), "node  cpu\n1     7%\n");
}

TEST(table, a_cell_cannot_send_control_characters_to_the_terminal) {
  EXPECT_EQ(escape_for_terminal("a\tb\x1b[31m\x7f"), "a\\x09b\\x1b[31m\\x7f");
  EXPECT_EQ(escape_for_terminal("na\xc3\xafve"), "na\xc3\xafve");
  EXPECT_EQ(table({{"\n", "b"}, {"cccccc", "d"}}), "\\x0a    b\ncccccc  d\n");
}

}  // namespace
}  // namespace quorate::cli
