// SPDX-License-Identifier: Apache-2.0
// The signature of requests to S3, version 4, as AWS documents it: an HMAC over the request, with a
// key that is derived from the secret, the day, the region and the service.
#pragma once

#include <ctime>
#include <map>
#include <string>
#include <string_view>

namespace quorate::stream::s3 {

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

}  // namespace quorate::stream::s3
