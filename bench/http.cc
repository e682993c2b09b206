// SPDX-License-Identifier: Apache-2.0
#include "bench/http.h"

#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <cstdlib>

#include "bench/link.h"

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

}  // namespace

std::string http_request(std::string_view method, std::string_view path, std::string_view body) {
  std::string text(method);
  text.append(" ").append(path).append(" HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: ");
  return text.append(std::to_string(body.size())).append("\r\n\r\n").append(body);
}

std::string http_ask(uint16_t port, const std::string& request) {
  const int descriptor = connect_to(port);
  std::string answer;
  if (descriptor >= 0 && send_all(descriptor, request)) {
    std::array<char, 65'536> bytes;
    while (body_of(answer) == 0) {
      const ssize_t got = recv(descriptor, bytes.data(), bytes.size(), 0);
      if (got <= 0) {
        answer.clear();
        break;
      }
      answer.append(bytes.data(), static_cast<size_t>(got));
    }
  }
  close(descriptor);
  return answer.starts_with(kGood) ? answer.substr(body_of(answer)) : std::string();
}

Conversation::Heard HttpConversation::hear(size_t, std::string_view answer) {
  if (body_of(answer) == 0) {
    return Heard::kPart;
  }
  if (answer.starts_with(kGood)) {
    return Heard::kWhole;
  }
  first_error_ = first_error_.empty() ? std::string(answer) : first_error_;
  return Heard::kWrong;
}

}  // namespace quorate::bench
