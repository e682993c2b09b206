// SPDX-License-Identifier: Apache-2.0
#include "bench/http.h"

#include <unistd.h>

#include <cstdlib>

#include "bench/link.h"
#include "bench/proof.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kLength = "Content-Length: ";
constexpr std::string_view kGood = "HTTP/1.1 200";

// The place where the body begins, once all of it is there; zero before.
size_t body_of(std::string_view answer) {
  const size_t end = answer.find("\r\n\r\n");
  const size_t length = answer.find(kLength);
  if (end == std::string_view::npos || length == std::string_view::npos) {
    return 0;
  }
  const size_t size = std::strtoul(answer.data() + length + kLength.size(), nullptr, 10);
  return answer.size() >= end + 4 + size ? end + 4 : 0;
}

// The whole response; empty if the connection failed.
std::string http_exchange(uint16_t port, const std::string& request) {
  const int descriptor = connect_to(port);
  std::string answer;
  if (descriptor >= 0 && send_all(descriptor, request)) {
    while (body_of(answer) == 0) {
      if (!read_more(descriptor, answer)) {
        answer.clear();
        break;
      }
    }
  }
  close(descriptor);
  return answer;
}

}  // namespace

std::string http_request(std::string_view method, std::string_view path, std::string_view body) {
  std::string text(method);
  text.append(" ").append(path).append(" HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: ");
  return text.append(std::to_string(body.size())).append("\r\n\r\n").append(body);
}

std::string http_ask(uint16_t port, const std::string& request) {
  const std::string answer = http_exchange(port, request);
  if (!answer.starts_with(kGood)) {
    fail(request.substr(0, request.find('\r')) + " got the response " + answer);
  }
  return answer.substr(body_of(answer));
}

std::string http_insist(const std::vector<uint16_t>& ports, const std::string& request) {
  std::string answer;
  size_t turn = 0;
  wait_for(request.substr(0, request.find('\r')), [&] {
    answer = http_exchange(ports[turn++ % ports.size()], request);
    return answer.starts_with(kGood);
  });
  return answer.substr(body_of(answer));
}

uint64_t json_number(const std::string& json, const std::string& field) {
  const size_t at = json.find("\"" + field + "\":");
  require(at != std::string::npos, "there is no field " + field + " in " + json);
  return std::strtoull(json.c_str() + at + field.size() + 3, nullptr, 10);
}

Conversation::Heard HttpConversation::hear(size_t, std::string_view answer) {
  if (body_of(answer) == 0) {
    return Heard::kPart;
  }
  return answer.starts_with(kGood) ? Heard::kWhole : Heard::kWrong;
}

}  // namespace quorate::bench
