// SPDX-License-Identifier: Apache-2.0
#include "verb/fence.h"

#include <gtest/gtest.h>

#include <string>

#include "base/limits.h"
#include "verb/bytes.h"
#include "verb/check.h"

namespace quorate::verb {
namespace {

constexpr Stamp kNow = Stamp::from_millis(1'000'000);
constexpr Duration kWeek = kFenceLifetimeDefault;

Fence with(uint64_t token) { return {DomainId(), "report", Token(token)}; }

TEST(fence, a_token_older_than_the_highest_seen_is_refused) {
  const FenceWatermark watermark{Token(7), kNow + kWeek};
  const struct {
    const char* what;
    uint64_t token;
    FenceWatermark before;
    bool passes;
    FenceWatermark after;
  } kRows[] = {
      {"the first", 5, {}, true, {Token(5), kNow + kWeek}},
      {"an older one", 6, watermark, false, {}},
      {"the same again", 7, watermark, true, watermark},
      {"a newer one", 8, watermark, true, {Token(8), kNow + kWeek}},
      {"an older one, at the end", 1, {Token(7), kNow}, true, {Token(1), kNow + kWeek}},
      {"an older one, just before", 1, {Token(7), kNow + Duration::micros(1)}, false, {}},
      {"the same, long after", 7, {Token(7), kNow + kWeek / 2}, true, {Token(7), kNow + kWeek}},
      {"stamps never shorten it",
       8,
       {Token(7), kNow + kWeek * 2},
       true,
       {Token(8), kNow + kWeek * 2}},
  };
  for (const auto& row : kRows) {
    const Result<FenceWatermark> after =
        check_fence(with(row.token), row.before, {.at = kNow, .index = {}, .level = 2}, kWeek);
    ASSERT_EQ(after.ok(), row.passes) << row.what;
    if (row.passes) {
      EXPECT_EQ(*after, row.after) << row.what;
    } else {
      EXPECT_EQ(after.status().code(), Code::kPreconditionFailed) << row.what;
    }
  }
}

TEST(fence, a_fence_lasts_its_whole_lifetime_after_each_use_and_is_seldom_rewritten) {
  constexpr Duration kLifetime = Duration::seconds(80);
  FenceWatermark watermark;
  int changes = 0;
  for (Stamp now = kNow; now < kNow + kLifetime; now = now + Duration::seconds(1)) {
    const FenceWatermark next = *check_fence(with(7), watermark, {now, {}}, kLifetime);
    EXPECT_GE(next.expires_at, now + kLifetime);
    EXPECT_LE(next.expires_at, now + kLifetime + kLifetime / 8);
    changes += next == watermark ? 0 : 1;
    watermark = next;
  }
  EXPECT_EQ(changes, 8);
}

TEST(fence, the_error_names_both_tokens) {
  const Status refusal = check_fence(with(6), {Token(7), kNow + kWeek}, {kNow, {}}, kWeek).status();
  EXPECT_EQ(refusal.message(),
            "fenced off: the token 6 of the lock 'report' is older than 7, which a later holder "
            "has already used");
}

TEST(fence, must_name_a_lock_and_a_token) {
  const std::string longest(limits::kLockNameBytesMax, 'x');
  const std::string longer = longest + "x";
  EXPECT_TRUE(check(Fence{{}, longest, Token(1)}).ok());
  EXPECT_EQ(check(Fence{{}, longer, Token(1)}).code(), Code::kTooLarge);
  EXPECT_EQ(check(Fence{{}, "", Token(1)}).code(), Code::kInvalidArgument);
  EXPECT_EQ(check(Fence{{}, "x", Token()}).code(), Code::kInvalidArgument);
  EXPECT_TRUE(Fence().none());
  EXPECT_FALSE((Fence{{}, "x", {}}).none());
}

TEST(fence, round_trips_and_truncation_is_detected) {
  const Fence fence{DomainId(300), "report", Token(1u << 20)};
  std::string bytes;
  write_value(fence, bytes);
  Fence back;
  EXPECT_TRUE(read_value(bytes, back));
  EXPECT_EQ(back, fence);

  const FenceWatermark watermark{Token(300), kNow};
  const std::string record = encode_watermark(watermark);
  FenceWatermark parsed;
  ASSERT_TRUE(parse_watermark(record, parsed));
  EXPECT_EQ(parsed, watermark);
  for (size_t cut = 0; cut < record.size(); ++cut) {
    EXPECT_FALSE(parse_watermark(std::string_view(record).substr(0, cut), parsed)) << cut;
  }
  EXPECT_FALSE(parse_watermark(record + "x", parsed));
}

TEST(fence, the_same_lock_name_in_two_domains_is_fenced_separately) {
  EXPECT_NE(watermark_name({DomainId(1), "x", Token(1)}),
            watermark_name({DomainId(2), "x", Token(1)}));
  EXPECT_EQ(watermark_name({DomainId(1), "x", Token(1)}),
            watermark_name({DomainId(1), "x", Token(2)}));
}

}  // namespace
}  // namespace quorate::verb
