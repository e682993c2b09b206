// SPDX-License-Identifier: Apache-2.0
#include "compat/json_body.h"

#include <gtest/gtest.h>

#include "base/limits.h"
#include "http/arguments.h"

namespace quorate::compat {
namespace {

constexpr std::string_view kValues[] = {
    "123456789012345678901234567890", "1.10",  "null", R"("")", R"("\\")", R"("a\",:}]")", "[]",
    R"({"a":[1,{"b":"}"}], "c":2})",  "[ [] ]"};

TEST(json_body, fields_and_items_keep_their_exact_text) {
  for (const std::string_view first : kValues) {
    for (const std::string_view second : kValues) {
      const std::string list = "[" + std::string(first) + " ,\n" + std::string(second) + " ]";
      const std::string text = R"( { "a:" : )" + std::string(first) + R"(,"b":)" + list + "}\n";
      const Result<JsonBody> body = JsonBody::parse(text);
      EXPECT_EQ(*body->raw("a:"), first);
      EXPECT_EQ(*body->raw_items("b"), (std::vector{first, second}));
    }
  }
  EXPECT_TRUE(JsonBody::parse(R"({"a":[ ]})")->raw_items("a")->empty());
}

// Changes or removes each byte of an object, and compares the verdict with that of the parser.
TEST(json_body, an_object_has_members_only_if_it_is_valid_json) {
  const std::string valid = R"({"a" :[-0.5e+1,true,null,{"b":false}], "\u0063\n":"x\\"})";
  std::vector<JsonMember> members;
  for (size_t at = 0; at < valid.size(); ++at) {
    for (const std::string_view other : {"", " ", "0", "1", "-", ".", "e", ",", ":", "\"", "\\",
                                         "[", "]", "{", "}", "\t", "\xff"}) {
      const std::string text = std::string(valid).replace(at, 1, other);
      split_object(text, members);
      EXPECT_EQ(!members.empty(), http::parse_object(text).ok()) << text;
    }
    split_object(valid.substr(0, at), members);
    EXPECT_TRUE(members.empty());
  }
}

TEST(json_body, the_deepest_object_of_a_request_has_members) {
  std::vector<JsonMember> members;
  for (size_t depth = 1; depth < 2 * limits::kJsonDepthMax; ++depth) {
    const std::string text = R"({"a":)" + std::string(depth, '[') + std::string(depth, ']') + "}";
    split_object(text, members);
    EXPECT_EQ(!members.empty(), JsonBody::parse(text).ok()) << depth;
  }
}

TEST(json_body, stored_bytes_that_are_not_one_json_value_become_a_string) {
  const auto written = [](std::string_view bytes) {
    std::string text;
    http::JsonWriter json(text);
    write_value("v", bytes, json);
    return text;
  };
  for (const std::string_view value : kValues) {
    EXPECT_EQ(written(value), R"("v":)" + std::string(value));
  }
  EXPECT_EQ(written(""), R"("v":"")");
  EXPECT_EQ(written("ada"), R"("v":"ada")");
  EXPECT_EQ(written(R"(1,"success":false)"), R"("v":"1,\"success\":false")");
  EXPECT_EQ(written("\xff"), R"("v_base64":"/w==")");
}

TEST(json_body, times_are_formatted_as_by_the_c_library) {
  for (int64_t seconds = 0; seconds < int64_t{200} * 365 * 86'400; seconds += 200'003) {
    ASSERT_EQ(iso_time(Stamp::from_micros(seconds * 1'000'000 + 999'999)),
              format_utc(seconds, "%FT%T+00:00"));
  }
}

}  // namespace
}  // namespace quorate::compat
