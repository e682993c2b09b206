// SPDX-License-Identifier: Apache-2.0
#include "service/stream/frontend/http_form.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::http {
namespace {

constexpr std::string_view kType = "multipart/form-data; boundary=b1";
const std::string kBody =
    "--b1\r\nContent-Disposition: form-data; name=\"note\"\r\n\r\nhello\r\n"
    "--b1\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.sql\"\r\n"
    "Content-Type: application/octet-stream\r\n\r\nSELECT 1;\r\n--\r\n\r\n--b1--\r\n";

TEST(http_form, the_file_of_a_form_is_found) {
  EXPECT_EQ(*extract_form_file(kType, kBody), "SELECT 1;\r\n--\r\n");
  EXPECT_EQ(*extract_form_file("multipart/form-data; boundary=\"b1\"; charset=utf-8", kBody),
            "SELECT 1;\r\n--\r\n");
}

TEST(http_form, a_body_that_is_not_a_form_is_used_as_the_file) {
  EXPECT_EQ(*extract_form_file("", "SELECT 1"), "SELECT 1");
  EXPECT_EQ(*extract_form_file("application/x-www-form-urlencoded", "SELECT 1"), "SELECT 1");
}

TEST(http_form, a_damaged_form_is_refused) {
  for (size_t size = 0; size < kBody.size() - 8; ++size) {
    EXPECT_FALSE(extract_form_file(kType, std::string_view(kBody).substr(0, size)).ok()) << size;
  }
  EXPECT_FALSE(extract_form_file("multipart/form-data", kBody).ok());
  EXPECT_FALSE(extract_form_file("multipart/form-data; boundary=", kBody).ok());
  EXPECT_FALSE(extract_form_file("multipart/form-data; boundary=b2", kBody).ok());
}

}  // namespace
}  // namespace quorate::http
