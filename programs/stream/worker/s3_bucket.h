// SPDX-License-Identifier: Apache-2.0
// Bucket: objects of S3, or of a store that speaks its protocol, such as MinIO or Ceph.
//
// The environment says, for this as for other tools of AWS, where it is and who asks:
// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION (us-east-1) and AWS_ENDPOINT_URL (that of
// AWS).
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "cli/client/http_client.h"
#include "programs/stream/worker/s3_signature.h"

namespace quorate::stream::s3 {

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
