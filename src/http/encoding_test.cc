// SPDX-License-Identifier: Apache-2.0
#include "http/encoding.h"

#include <gtest/gtest.h>

#include <string>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::http {
namespace {

constexpr ContentEncoding kPacked[] = {ContentEncoding::kGzip, ContentEncoding::kZstd};

TEST(content_coding, the_encoding_with_the_highest_preference_is_chosen) {
  struct Row {
    const char* header;
    ContentEncoding encoding;
  };
  const Row rows[] = {
      {"", ContentEncoding::kIdentity},
      {"gzip", ContentEncoding::kGzip},
      {"GZip", ContentEncoding::kGzip},
      {"x-gzip", ContentEncoding::kGzip},
      {"deflate, gzip;q=0.5, br", ContentEncoding::kGzip},
      {"gzip;q=0", ContentEncoding::kIdentity},
      {"gzip; q=0.000, *", ContentEncoding::kIdentity},
      {"gzip;q=0.001", ContentEncoding::kGzip},
      {"*", ContentEncoding::kGzip},
      {"*;q=0", ContentEncoding::kIdentity},
      {"br, *;q=0.1", ContentEncoding::kGzip},
      {"identity", ContentEncoding::kIdentity},
      {"gzipped", ContentEncoding::kIdentity},
      {", ,", ContentEncoding::kIdentity},
      {"zstd", ContentEncoding::kZstd},
      {"gzip, deflate, br, zstd", ContentEncoding::kZstd},
      {"ZSTD, gzip", ContentEncoding::kZstd},
      {"gzip;q=1.0, zstd;q=0.9", ContentEncoding::kGzip},
      {"gzip;q=0.25, zstd;q=0.251", ContentEncoding::kZstd},
      {"zstd;q=0, gzip;q=0.1", ContentEncoding::kGzip},
      {"zstd;q=0", ContentEncoding::kIdentity},
      {"zstd, *;q=0.5", ContentEncoding::kZstd},
      {"zstd;q=0.4, *;q=0.5", ContentEncoding::kGzip},
      {"zstds", ContentEncoding::kIdentity},
  };
  for (const Row& row : rows) {
    EXPECT_EQ(negotiate_encoding(row.header), row.encoding) << row.header;
  }
}

TEST(content_coding, the_encoding_of_a_body_is_recognised_by_name) {
  EXPECT_EQ(parse_content_encoding(""), ContentEncoding::kIdentity);
  EXPECT_EQ(parse_content_encoding("identity"), ContentEncoding::kIdentity);
  EXPECT_EQ(parse_content_encoding("X-GZIP"), ContentEncoding::kGzip);
  EXPECT_EQ(parse_content_encoding("zstd"), ContentEncoding::kZstd);
  EXPECT_EQ(parse_content_encoding("br"), std::nullopt);
  EXPECT_EQ(parse_content_encoding("gzip, zstd"), std::nullopt);
  for (const ContentEncoding encoding : kPacked) {
    EXPECT_EQ(parse_content_encoding(name_of(encoding)), encoding);
  }
}

TEST(content_coding, compressed_bodies_round_trip) {
  std::string packed;
  for (const ContentEncoding encoding : kPacked) {
    for (const size_t size : {1'024u, 65'535u, 65'536u, 65'537u, 1'000'000u}) {
      std::string body;
      while (body.size() < size) {
        body += "{\"key\":" + std::to_string(body.size()) + "},";
      }
      body.resize(size);
      ASSERT_TRUE(compress_body(encoding, body, packed));
      EXPECT_LT(packed.size(), size);
      const Result<std::string> back = decompress_body(encoding, packed, size);
      ASSERT_TRUE(back.ok()) << back.status().to_string();
      EXPECT_EQ(*back, body);
      EXPECT_EQ(decompress_body(encoding, packed, size - 1).status().code(), Code::kTooLarge);
      EXPECT_EQ(decompress_body(encoding, packed + packed, 2 * size)->size(), 2 * size);
      EXPECT_EQ(decompress_body(encoding, packed + packed, 2 * size - 1).status().code(),
                Code::kTooLarge);
    }
  }
}

TEST(content_coding, an_incompressible_body_stays_uncompressed) {
  Prng prng(testing::seed(1));
  std::string noise(10'000, 0);
  for (char& byte : noise) {
    byte = static_cast<char>(prng.below(256));
  }
  std::string packed;
  for (const ContentEncoding encoding : kPacked) {
    EXPECT_FALSE(compress_body(encoding, noise, packed));
    EXPECT_FALSE(compress_body(encoding, "", packed));
    EXPECT_FALSE(
        compress_body(encoding, noise.substr(0, 500) + std::string(10'000, 'x'), packed, 500));
    EXPECT_TRUE(
        compress_body(encoding, noise.substr(0, 500) + std::string(10'000, 'x'), packed, 700));
  }
  EXPECT_FALSE(compress_body(ContentEncoding::kIdentity, std::string(10'000, 'x'), packed));
}

TEST(content_coding, a_decompression_bomb_is_stopped_at_the_limit) {
  std::string packed;
  for (const ContentEncoding encoding : kPacked) {
    ASSERT_TRUE(compress_body(encoding, std::string(100'000'000, '\0'), packed));
    EXPECT_LT(packed.size(), 1'000'000u);
    EXPECT_EQ(decompress_body(encoding, packed, 1'000'000).status().code(), Code::kTooLarge);
  }
}

TEST(content_coding, a_body_of_very_many_empty_parts_is_refused) {
  const std::string gzip("\x1f\x8b\x08\0\0\0\0\0\0\x03\x03\0\0\0\0\0\0\0\0\0", 20);
  const std::string zstd("\x28\xb5\x2f\xfd\x00\x68\x01\x00\x00", 9);
  for (const auto& [coding, part] :
       {std::pair(ContentEncoding::kGzip, gzip), {ContentEncoding::kZstd, zstd}}) {
    std::string packed;
    for (int i = 0; i < 1'000; ++i) {
      packed += part;
    }
    EXPECT_TRUE(decompress_body(coding, packed, 1'000).ok()) << name_of(coding);
    EXPECT_EQ(decompress_body(coding, packed + part + part, 1'000).status().code(),
              Code::kTooLarge);
  }
}

TEST(content_coding, a_compression_window_over_the_limit_is_refused) {
  // A frame with no content size, whose header asks for a 2 GiB window, and an empty last block.
  const std::string head("\x28\xb5\x2f\xfd\x00\xa8\x01\x00\x00", 9);
  EXPECT_EQ(decompress_body(ContentEncoding::kZstd, head, 1'000).status().code(),
            Code::kInvalidArgument);
  const std::string modest("\x28\xb5\x2f\xfd\x00\x68\x01\x00\x00", 9);
  EXPECT_EQ(*decompress_body(ContentEncoding::kZstd, modest, 1'000), "");
}

TEST(content_coding, a_truncated_body_is_refused) {
  for (const ContentEncoding encoding : kPacked) {
    std::string packed;
    ASSERT_TRUE(compress_body(encoding, std::string(5'000, 'x'), packed));
    for (size_t cut = 0; cut < packed.size(); ++cut) {
      const Result<std::string> body = decompress_body(encoding, packed.substr(0, cut), 10'000);
      EXPECT_EQ(body.status().code(), Code::kInvalidArgument) << name_of(encoding) << cut;
    }
    EXPECT_FALSE(decompress_body(encoding, packed + "x", 10'000).ok());
    Prng prng(testing::seed(2));
    for (int round = 0; round < 20'000; ++round) {
      std::string bytes = packed;
      bytes[prng.below(bytes.size())] = static_cast<char>(prng.below(256));
      const Result<std::string> body = decompress_body(encoding, bytes, 10'000);
      ASSERT_TRUE(!body.ok() || body->size() <= 10'000);
    }
  }
}

}  // namespace
}  // namespace quorate::http
