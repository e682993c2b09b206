// SPDX-License-Identifier: Apache-2.0
// Bucket: objects of S3, or of a store that speaks its protocol, such as MinIO or Ceph.
//
// The environment says, for this as for other tools of AWS, where it is and who asks:
// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION (us-east-1) and AWS_ENDPOINT_URL (that of
// AWS).
#pragma once

#include <ctime>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "cli/client/http_client.h"

namespace quorate::stream::s3 {

// The signature of requests to S3, version 4, as AWS documents it: an HMAC over the request, with a
// key that is derived from the secret, the day, the region and the service.

struct Credentials {
  std::string key_id;
  std::string secret;
  std::string region;
};

struct Request {
  std::string_view method;
  std::string_view host;   // as the header has it
  std::string_view path;   // encoded
  std::string_view query;  // encoded, its fields in order
  std::string_view body;
};

// The headers that a request needs, except that of the host.
[[nodiscard]] std::map<std::string, std::string> signed_headers(const Request& request,
                                                                const Credentials& credentials,
                                                                std::time_t now);
// All but letters, digits and -_.~ as %XX; a slash stays if it may.
[[nodiscard]] std::string encoded(std::string_view text, bool keep_slash);

inline constexpr std::string_view kScheme = "s3://";

class Bucket {
 public:
  // Objects are named by their whole URL: s3://bucket/folder/name.
  Bucket();

  [[nodiscard]] Status put(const std::string& url, std::string bytes);
  [[nodiscard]] Result<std::string> get(const std::string& url);
  [[nodiscard]] Status remove(const std::string& url);
  // Returns the URLs with this prefix.
  [[nodiscard]] Result<std::vector<std::string>> list(const std::string& url);

 private:
  [[nodiscard]] client::Call call(const std::string& method, const std::string& path,
                                  const std::string& query, std::string body) const;

  Credentials credentials_;
  std::string host_;
  client::HttpClient http_;
};

}  // namespace quorate::stream::s3
