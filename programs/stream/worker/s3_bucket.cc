// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/s3_bucket.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <cstdlib>
#include <ctime>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "base/time.h"

namespace quorate::stream::s3 {
namespace {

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

std::map<std::string, std::string> signed_headers(const S3Request& request,
                                                  const S3Credentials& credentials,
                                                  std::time_t now) {
  const std::string time = format_utc(now, "%Y%m%dT%H%M%SZ");
  const std::string day = time.substr(0, 8);
  const std::string body_hash = hex(sha256(request.body));
  std::map<std::string, std::string> headers = {{"x-amz-content-sha256", body_hash},
                                                {"x-amz-date", time}};
  if (!credentials.session_token.empty()) {
    headers.emplace("x-amz-security-token", credentials.session_token);
  }
  std::string canonical = str_format("{}\n{}\n{}\nhost:{}\n", request.method, request.path,
                                     request.query, request.host);
  std::string names = "host";
  for (const auto& [name, value] : headers) {  // in the required order, which is alphabetical
    canonical += str_format("{}:{}\n", name, value);
    names += ";" + name;
  }
  canonical += str_format("\n{}\n{}", names, body_hash);
  const std::string scope = str_format("{}/{}/s3/aws4_request", day, credentials.region);
  std::string key = "AWS4" + credentials.secret;
  for (const std::string_view part : {std::string_view(day), std::string_view(credentials.region),
                                      std::string_view("s3"), std::string_view("aws4_request")}) {
    key = hmac(key, part);
  }
  const std::string signature = hex(
      hmac(key, str_format("AWS4-HMAC-SHA256\n{}\n{}\n{}", time, scope, hex(sha256(canonical)))));
  headers.emplace("Authorization",
                  str_format("AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={}, Signature={}",
                             credentials.key_id, scope, names, signature));
  return headers;
}

namespace {

constexpr Duration kTimeout = Duration::seconds(60);

std::string getenv_or(const char* name, const std::string& fallback) {
  const char* const value = std::getenv(name);
  return value == nullptr || *value == '\0' ? fallback : value;
}

std::string region() { return getenv_or("AWS_REGION", "us-east-1"); }

std::string endpoint() {
  return getenv_or("AWS_ENDPOINT_URL", str_format("https://s3.{}.amazonaws.com", region()));
}

// Returns the host:port of a URL.
std::string host_of(const std::string& url) {
  const size_t scheme = url.find("://");
  std::string host = scheme == std::string::npos ? url : url.substr(scheme + 3);
  host.resize(std::min(host.find('/'), host.size()));
  const std::optional<Address> address = parse_address(host, url.starts_with("http://") ? 80 : 443);
  return address.has_value() ? address->text() : host;
}

// Returns the percent-encoded "/bucket/folder/name" of a URL.
std::string path_of(const std::string& url) {
  return "/" + join(split(std::string_view(url).substr(kScheme.size()), '/'), "/", percent_encode);
}

std::string xml_unescape(std::string_view text) {
  constexpr std::pair<std::string_view, char> kEntities[] = {
      {"&amp;", '&'}, {"&lt;", '<'}, {"&gt;", '>'}, {"&quot;", '"'}, {"&apos;", '\''}};
  std::string result;
  while (!text.empty()) {
    size_t size = 1;
    char c = text.front();
    for (const auto& [entity, replacement] : kEntities) {
      if (text.starts_with(entity)) {
        size = entity.size();
        c = replacement;
      }
    }
    result += c;
    text.remove_prefix(size);
  }
  return result;
}

// Returns the text of each XML element with this name.
std::vector<std::string> xml_element_texts(std::string_view xml, const std::string& name) {
  const std::string begin = str_format("<{}>", name);
  std::vector<std::string> texts;
  for (size_t at = xml.find(begin); at != std::string_view::npos; at = xml.find(begin, at)) {
    at += begin.size();
    const size_t end = std::min(xml.find(str_format("</{}>", name), at), xml.size());
    texts.push_back(xml_unescape(xml.substr(at, end - at)));
  }
  return texts;
}

}  // namespace

S3Bucket::S3Bucket()
    : credentials_{getenv_or("AWS_ACCESS_KEY_ID", ""), getenv_or("AWS_SECRET_ACCESS_KEY", ""),
                   region(), getenv_or("AWS_SESSION_TOKEN", "")},
      host_(host_of(endpoint())),
      http_({.nodes = {host_},
             .timeout = kTimeout,
             .attempt_timeout = kTimeout,
             .tls = !endpoint().starts_with("http://")}) {}

client::HttpRequest S3Bucket::make_request(const std::string& method, const std::string& path,
                                           const std::string& query, std::string body) const {
  client::HttpRequest request{.method = method,
                              .target = query.empty() ? path : str_format("{}?{}", path, query),
                              .idempotent = true};
  for (const auto& [name, value] :
       signed_headers({method, host_, path, query, body}, credentials_, std::time(nullptr))) {
    request.headers.emplace_back(name, value);
  }
  request.body = std::move(body);
  return request;
}

Status S3Bucket::put(const std::string& url, std::string bytes) {
  return http_.call(make_request("PUT", path_of(url), "", std::move(bytes))).status();
}

Result<std::string> S3Bucket::get(const std::string& url) {
  std::string bytes;
  RETURN_IF_ERROR(
      http_.stream(make_request("GET", path_of(url), "", ""), kTimeout, [&](std::string piece) {
        bytes += piece;
        return true;
      }));
  return bytes;
}

Status S3Bucket::remove(const std::string& url) {
  return http_.call(make_request("DELETE", path_of(url), "", "")).status();
}

Result<std::vector<std::string>> S3Bucket::list(const std::string& url) {
  const std::string name = url.substr(kScheme.size());
  const size_t slash = std::min(name.find('/'), name.size());
  const std::string bucket = name.substr(0, slash);
  const std::string prefix = name.substr(std::min(slash + 1, name.size()));
  std::vector<std::string> urls;
  std::string next_token;  // S3 lists a thousand objects at a time
  do {
    std::string continuation;
    if (!next_token.empty()) {
      continuation = str_format("continuation-token={}&", percent_encode(next_token));
    }
    const auto response = http_.call(make_request(
        "GET", "/" + percent_encode(bucket),
        str_format("{}list-type=2&prefix={}", continuation, percent_encode(prefix)), ""));
    RETURN_IF_ERROR(response);
    for (const std::string& key : xml_element_texts(response->body, "Key")) {
      urls.push_back(str_format("{}{}/{}", kScheme, bucket, key));
    }
    const auto tokens = xml_element_texts(response->body, "NextContinuationToken");
    next_token = tokens.empty() ? "" : tokens.front();
  } while (!next_token.empty());
  return urls;
}

}  // namespace quorate::stream::s3
