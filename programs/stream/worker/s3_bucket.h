// SPDX-License-Identifier: Apache-2.0
// S3Bucket: a client for S3 and compatible stores, such as MinIO or Ceph.
//
// It is configured by the standard environment variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,
// AWS_SESSION_TOKEN, AWS_REGION (default: us-east-1) and AWS_ENDPOINT_URL (default: AWS).
#pragma once

#include <ctime>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "clients/http/http_client.h"

namespace quorate::stream::s3 {

// Requests are signed with AWS Signature Version 4: an HMAC over the request, with a key derived
// from the secret, the date, the region and the service.

struct S3Credentials {
  std::string key_id;
  std::string secret;
  std::string region;
  std::string session_token;  // empty unless the credentials are temporary
};

struct S3Request {
  std::string_view method;
  std::string_view host;   // the value of the Host header
  std::string_view path;   // percent-encoded
  std::string_view query;  // percent-encoded, with sorted fields
  std::string_view body;
};

// Returns the headers that authenticate a request. The caller adds the Host header.
[[nodiscard]] std::map<std::string, std::string> signed_headers(const S3Request& request,
                                                                const S3Credentials& credentials,
                                                                std::time_t now);

inline constexpr std::string_view kScheme = "s3://";

class S3Bucket {
 public:
  // Objects are named by their whole URL: s3://bucket/folder/name.
  S3Bucket();

  [[nodiscard]] Status put(const std::string& url, std::string bytes);
  [[nodiscard]] Result<std::string> get(const std::string& url);
  [[nodiscard]] Status remove(const std::string& url);
  // Returns the URLs with this prefix.
  [[nodiscard]] Result<std::vector<std::string>> list(const std::string& url);

 private:
  [[nodiscard]] client::HttpRequest make_request(const std::string& method, const std::string& path,
                                                 const std::string& query, std::string body) const;

  S3Credentials credentials_;
  std::string host_;
  client::HttpClient http_;
};

}  // namespace quorate::stream::s3
