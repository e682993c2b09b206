// SPDX-License-Identifier: Apache-2.0
#include "compat/form.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::compat {
namespace {

constexpr std::string_view kType = "multipart/form-data; boundary=b1";
const std::string kBody =
    "--b1\r\nContent-Disposition: form-data; name=\"note\"\r\n\r\nhello\r\n"
    "--b1\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.sql\"\r\n"
    "Content-Type: application/octet-stream\r\n\r\nSELECT 1;\r\n--\r\n\r\n--b1--\r\n";

TEST(form, the_file_and_the_fields_of_a_form_are_found) {
  EXPECT_EQ(parse_form(kType, kBody)->fields.at("note"), "hello");
  EXPECT_EQ(parse_form(kType, kBody)->file, "SELECT 1;\r\n--\r\n");
  EXPECT_EQ(parse_form("multipart/form-data; boundary=\"b1\"; charset=utf-8", kBody)->file,
            "SELECT 1;\r\n--\r\n");
}

TEST(form, a_body_that_is_not_a_form_is_used_as_the_file) {
  EXPECT_EQ(parse_form("", "SELECT 1")->file, "SELECT 1");
  EXPECT_EQ(parse_form("application/x-www-form-urlencoded", "SELECT 1")->file, "SELECT 1");
}

TEST(form, a_damaged_form_is_refused) {
  for (size_t size = 0; size < kBody.size() - 2; ++size) {
    EXPECT_FALSE(parse_form(kType, std::string_view(kBody).substr(0, size)).ok()) << size;
  }
  EXPECT_FALSE(parse_form("multipart/form-data", kBody).ok());
  EXPECT_FALSE(parse_form("multipart/form-data; boundary=", kBody).ok());
  EXPECT_FALSE(parse_form("multipart/form-data; boundary=b2", kBody).ok());
}

}  // namespace
}  // namespace quorate::compat
