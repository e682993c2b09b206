// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/s3_signature.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include <array>
#include <cctype>

namespace quorate::stream::s3 {
namespace {

std::string hex(std::string_view bytes) {
  std::string text;
  for (const char byte : bytes) {
    text += "0123456789abcdef"[static_cast<unsigned char>(byte) >> 4];
    text += "0123456789abcdef"[static_cast<unsigned char>(byte) & 15];
  }
  return text;
}

std::string sha256(std::string_view bytes) {
  std::array<unsigned char, EVP_MAX_MD_SIZE> digest = {};
  unsigned int size = 0;
  EVP_Digest(bytes.data(), bytes.size(), digest.data(), &size, EVP_sha256(), nullptr);
  return {reinterpret_cast<const char*>(digest.data()), size};
}

std::string hmac(std::string_view key, std::string_view text) {
  std::array<unsigned char, EVP_MAX_MD_SIZE> digest = {};
  unsigned int size = 0;
  HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
       reinterpret_cast<const unsigned char*>(text.data()), text.size(), digest.data(), &size);
  return {reinterpret_cast<const char*>(digest.data()), size};
}

}  // namespace

std::string encoded(std::string_view text, bool keep_slash) {
  std::string result;
  for (const char c : text) {
    const auto byte = static_cast<unsigned char>(c);
    const bool is_plain = (byte < 128 && std::isalnum(byte) != 0) ||
                          std::string_view("-_.~").find(c) != std::string_view::npos;
    if (is_plain || (c == '/' && keep_slash)) {
      result += c;
    } else {
      result += '%';
      result += "0123456789ABCDEF"[byte >> 4];
      result += "0123456789ABCDEF"[byte & 15];
    }
  }
  return result;
}

std::map<std::string, std::string> signed_headers(const Request& request,
                                                  const Credentials& credentials, std::time_t now) {
  std::tm utc = {};
  ::gmtime_r(&now, &utc);
  char text[32] = {};
  const std::string time(text, std::strftime(text, sizeof(text), "%Y%m%dT%H%M%SZ", &utc));
  const std::string day = time.substr(0, 8);
  const std::string body = hex(sha256(request.body));
  constexpr std::string_view kSigned = "host;x-amz-content-sha256;x-amz-date";
  std::string canonical;
  for (const std::string_view part :
       {request.method, std::string_view("\n"), request.path, std::string_view("\n"), request.query,
        std::string_view("\nhost:"), request.host, std::string_view("\nx-amz-content-sha256:"),
        std::string_view(body), std::string_view("\nx-amz-date:"), std::string_view(time),
        std::string_view("\n\n"), kSigned, std::string_view("\n"), std::string_view(body)}) {
    canonical += part;
  }
  const std::string scope = day + "/" + credentials.region + "/s3/aws4_request";
  std::string key = "AWS4" + credentials.secret;
  for (const std::string_view part : {std::string_view(day), std::string_view(credentials.region),
                                      std::string_view("s3"), std::string_view("aws4_request")}) {
    key = hmac(key, part);
  }
  const std::string signature =
      hex(hmac(key, "AWS4-HMAC-SHA256\n" + time + "\n" + scope + "\n" + hex(sha256(canonical))));
  return {{"x-amz-content-sha256", body},
          {"x-amz-date", time},
          {"Authorization", "AWS4-HMAC-SHA256 Credential=" + credentials.key_id + "/" + scope +
                                ", SignedHeaders=" + std::string(kSigned) +
                                ", Signature=" + signature}};
}

}  // namespace quorate::stream::s3
