// SPDX-License-Identifier: Apache-2.0
// Tests of the formats of "--at", and of how times are printed.
#include "programs/backup/restore_point.h"
#include "programs/backup/archive.h"

#include <gtest/gtest.h>

namespace quorate::cli {
namespace {

TEST(restore_point, is_parsed_from_a_time_or_a_revision) {
  struct Row {
    const char* text;
    std::optional<uint64_t> at_ms;
    decltype(RestorePoint::revisions) revisions;
  };
  const Row rows[] = {
      {"1970-01-01T00:00:00Z", 0, {}},
      {"2026-01-31T10:00:00Z", 1'769'853'600'000, {}},
      {"2026-01-31T10:00:00.25Z", 1'769'853'600'250, {}},
      {"2026-01-31T10:00:00.250999Z", 1'769'853'600'250, {}},
      {"2026-01-31 11:30:00+01:30", 1'769'853'600'000, {}},
      {"2026-01-31t05:00:00-05:00", 1'769'853'600'000, {}},
      {"2024-02-29T00:00:00z", 1'709'164'800'000, {}},
      {"@1769853600", 1'769'853'600'000, {}},
      {"@1769853600.007", 1'769'853'600'007, {}},
      {"7", std::nullopt, {{0, 7}}},
      {"3:120", std::nullopt, {{3, 120}}},
      {"1:204,2:77", std::nullopt, {{1, 204}, {2, 77}}},
  };
  for (const Row& row : rows) {
    const Result<RestorePoint> point = parse_restore_point(row.text);
    ASSERT_TRUE(point.ok()) << row.text;
    EXPECT_EQ(point->at_ms, row.at_ms) << row.text;
    EXPECT_EQ(point->revisions, row.revisions) << row.text;
  }
}

TEST(restore_point, may_be_just_before_a_deletion) {
  const Result<RestorePoint> point = parse_restore_point("flushdb:2026-01-31T10:00:00Z");
  ASSERT_TRUE(point.ok());
  EXPECT_EQ(point->before, RestorePoint::Deletion::kFlushDb);
  EXPECT_EQ(point->at_ms, 1'769'853'600'000u);
}

TEST(restore_point, invalid_text_is_refused) {
  for (const char* const text : {"",
                                 "drop:",
                                 "drop:120",
                                 "flushall:drop:@1",
                                 "now",
                                 "@",
                                 "@x",
                                 "@1.",
                                 "2026-01-31",
                                 "2026-01-31T10:00:00",
                                 "2026-13-01T00:00:00Z",
                                 "2026-02-29T00:00:00Z",
                                 "2026-01-31T24:00:00Z",
                                 "2026-01-31T10:60:00Z",
                                 "2026-01-31T10:00:00Zx",
                                 "2026-01-31T10:00:00.Z",
                                 "2026-1-31T10:00:00Z",
                                 "1:",
                                 ":1",
                                 "1:2,",
                                 "1:2,1:3",
                                 "0:1",
                                 "1:2;3:4",
                                 "1 2",
                                 "-5",
                                 "99999999999999999999",
                                 "1969-12-31T00:00:00Z"}) {
    EXPECT_EQ(parse_restore_point(text).status().code(), Code::kInvalidArgument) << text;
  }
}

TEST(restore_point, a_time_is_printed_in_the_format_that_is_parsed) {
  for (const uint64_t at_ms : {uint64_t{0}, uint64_t{1'769'853'600'250}, uint64_t{951'827'696'789},
                               uint64_t{4'102'444'799'999}}) {
    EXPECT_EQ(parse_restore_point(format_time(at_ms))->at_ms, at_ms) << format_time(at_ms);
  }
  EXPECT_EQ(format_time(1'769'853'600'250), "2026-01-31T10:00:00.250Z");
}

}  // namespace
}  // namespace quorate::cli
