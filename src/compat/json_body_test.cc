// SPDX-License-Identifier: Apache-2.0
#include "compat/json_body.h"

#include <gtest/gtest.h>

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

}  // namespace
}  // namespace quorate::compat
