// SPDX-License-Identifier: Apache-2.0
#include "bench/common/http.h"

#include <unistd.h>

#include <cstdlib>

#include "base/format.h"
#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kContentLength = "Content-Length: ";
constexpr std::string_view kHostHeader = "Host: 127.0.0.1";
constexpr std::string_view kHeadEnd = "\r\n\r\n";
constexpr std::string_view kOkStatusLine = "HTTP/1.1 200";

// Returns the complete response, or "" if the connection failed.
std::string http_exchange(uint16_t port, const std::string& request) {
  const int descriptor = connect_to(port);
  std::string response;
  if (descriptor >= 0 && send_all(descriptor, request)) {
    while (http_response_size(response) == 0) {
      if (!read_more(descriptor, response)) {
        response.clear();
        break;
      }
    }
  }
  close(descriptor);
  return response;
}

}  // namespace

std::string http_request(std::string_view method, std::string_view path, std::string_view body) {
  std::string text(method);
  text.append(" ").append(path).append(" HTTP/1.1\r\n").append(kHostHeader);
  text.append("\r\n").append(kContentLength);
  return text.append(std::to_string(body.size())).append("\r\n\r\n").append(body);
}

void replace_host_header(std::string_view request, std::string_view headers, std::string& out) {
  const size_t at = request.find(kHostHeader);
  out.assign(request.substr(0, at)).append(headers).append(request.substr(at + kHostHeader.size()));
}

size_t http_response_size(std::string_view received) {
  const size_t end = received.find(kHeadEnd);
  size_t length = received.substr(0, end).find(kContentLength);
  if (length == std::string_view::npos) {
    length = received.substr(0, end).find("content-length: ");  // as a proxy may write it
  }
  if (end == std::string_view::npos || length == std::string_view::npos) {
    return 0;
  }
  const size_t size = end + kHeadEnd.size() +
                      std::strtoul(received.data() + length + kContentLength.size(), nullptr, 10);
  return received.size() >= size ? size : 0;
}

std::string_view http_body(std::string_view response) {
  return response.substr(response.find(kHeadEnd) + kHeadEnd.size());
}

std::string http_call(uint16_t port, const std::string& request) {
  const std::string response = http_exchange(port, request);
  if (!response.starts_with(kOkStatusLine)) {
    fail(str_format("{} got the response {}", request.substr(0, request.find('\r')), response));
  }
  return std::string(http_body(response));
}

std::string http_retry(const std::vector<uint16_t>& ports, const std::string& request) {
  std::string response;
  size_t attempt = 0;
  wait_for(request.substr(0, request.find('\r')), [&] {
    response = http_exchange(ports[attempt++ % ports.size()], request);
    return response.starts_with(kOkStatusLine);
  });
  return std::string(http_body(response));
}

uint64_t json_number(const std::string& json, const std::string& field) {
  const size_t at = json.find("\"" + field + "\":");
  require(at != std::string::npos, str_format("there is no field {} in {}", field, json));
  return std::strtoull(json.c_str() + at + field.size() + 3, nullptr, 10);
}

LoadGenerator::ResponseParseStatus HttpLoadGenerator::read_response(size_t,
                                                                    std::string_view response) {
  if (http_response_size(response) == 0) {
    return ResponseParseStatus::kIncomplete;
  }
  return response.starts_with(kOkStatusLine) ? ResponseParseStatus::kComplete
                                             : ResponseParseStatus::kError;
}

}  // namespace quorate::bench
