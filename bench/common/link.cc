// SPDX-License-Identifier: Apache-2.0
#include "bench/common/link.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <charconv>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <thread>

#include "base/format.h"
#include "bench/common/report.h"

namespace quorate::bench {

// Benchmarks use ports from 31,000 upwards, above those of the black-box tests and below the
// ephemeral range (32,768). A process reserves a block of ports by binding an abstract Unix socket
// whose name identifies the block. The kernel frees the name when the process exits.
uint16_t reserve_ports() {
  const int descriptor = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  for (int block = 0; block < 50; ++block) {
    const int base = 31'000 + block / 10 * 300 + block % 10 * 10;
    sockaddr_un name{};
    name.sun_family = AF_UNIX;
    std::snprintf(name.sun_path + 1, sizeof(name.sun_path) - 1, "quorate-bench-%d", base);
    if (bind(descriptor, reinterpret_cast<sockaddr*>(&name), sizeof(name)) == 0) {
      return static_cast<uint16_t>(base);
    }
  }
  fail("all ports are in use by other benchmark processes");
}

LoopbackListener listen_on_free_port(int flags) {
  const int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | flags, 0);
  sockaddr_in address{AF_INET, 0, {htonl(INADDR_LOOPBACK)}, {}};
  socklen_t size = sizeof(address);
  auto* const generic_address = reinterpret_cast<sockaddr*>(&address);
  require(bind(descriptor, generic_address, size) == 0 && listen(descriptor, SOMAXCONN) == 0 &&
              getsockname(descriptor, generic_address, &size) == 0,
          "no free port to listen on");
  return {descriptor, ntohs(address.sin_port)};
}

int connect_to(uint16_t port) {
  const int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  sockaddr_in address{AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}, {}};
  const int enable = 1;
  setsockopt(descriptor, IPPROTO_TCP, TCP_NODELAY, &enable, sizeof(enable));
  const timeval timeout{kTimeoutSeconds, 0};
  setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout));
  if (descriptor >= 0 &&
      connect(descriptor, reinterpret_cast<sockaddr*>(&address), sizeof(address)) != 0) {
    close(descriptor);
    return -1;
  }
  return descriptor;
}

bool send_all(int descriptor, std::string_view bytes) {
  while (!bytes.empty()) {
    const ssize_t sent = send(descriptor, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (sent <= 0) {
      return false;
    }
    bytes.remove_prefix(static_cast<size_t>(sent));
  }
  return true;
}

// Retries on EINTR: closing an io_uring interrupts its thread, and a recv() with a timeout is not
// restarted automatically.
bool read_more(int descriptor, std::string& received) {
  std::array<char, 65'536> bytes;
  ssize_t bytes_read = 0;
  do {
    bytes_read = recv(descriptor, bytes.data(), bytes.size(), 0);
  } while (bytes_read < 0 && errno == EINTR);
  received.append(bytes.data(), static_cast<size_t>(std::max<ssize_t>(bytes_read, 0)));
  return bytes_read > 0;
}

void wait_for(std::string_view description, const std::function<bool()>& is_done) {
  const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(kTimeoutSeconds);
  while (!is_done()) {
    require(std::chrono::steady_clock::now() < end,
            "timed out waiting for " + std::string(description));
    std::this_thread::sleep_for(std::chrono::milliseconds(3));
  }
}

std::string encode_bulk(std::string_view word) {
  return "$" + std::to_string(word.size()) + "\r\n" + std::string(word) + "\r\n";
}

std::string encode_command(const Words& words) {
  std::string text = "*" + std::to_string(words.size()) + "\r\n";
  for (const std::string& word : words) {
    text += encode_bulk(word);
  }
  return text;
}

// Returns the size in bytes of the first RESP reply in `received`, or 0 if the reply is incomplete.
// `remaining_values` counts the values still to be skipped. Each array adds its length to
// `remaining_values`, so nested arrays need no recursion.
size_t resp_response_size(std::string_view received) {
  size_t at = 0;
  for (int64_t remaining_values = 1; remaining_values > 0; --remaining_values) {
    const size_t end = received.find("\r\n", at);
    if (end == std::string_view::npos) {
      return 0;
    }
    int64_t count = 0;
    (void)std::from_chars(received.data() + at + 1, received.data() + end, count);
    const char kind = received[at];
    at = end + 2;
    if (kind == '$' && count >= 0) {
      at += static_cast<size_t>(count) + 2;
    } else if (kind == '*') {
      remaining_values += std::max<int64_t>(count, 0);
    }
    if (at > received.size()) {
      return 0;
    }
  }
  return at;
}

RedisClient::~RedisClient() { close(descriptor_); }

void RedisClient::send(std::string_view commands) const {
  require(send_all(descriptor_, commands), "a client could not send its commands to the server");
}

std::string RedisClient::read_response() {
  std::string response = try_receive();
  require(!response.empty(), "a client has lost its connection");
  if (response[0] == '-') {
    fail("a client got an error response: " + response);
  }
  return response;
}

std::string RedisClient::call(const Words& words) {
  send(encode_command(words));
  return read_response();
}

std::string RedisClient::try_call(const Words& words) {
  if (!send_all(descriptor_, encode_command(words))) {
    return "";
  }
  return try_receive();
}

uint64_t RedisClient::call_for_number(const Words& words) {
  const std::string response = call(words);
  require(response[0] == ':', str_format("{} got the response {}", words[0], response));
  return std::strtoull(response.c_str() + 1, nullptr, 10);
}

uint64_t RedisClient::call_pipelined(uint64_t count,
                                     const std::function<Words(uint64_t number)>& command,
                                     std::string_view expected_prefix) {
  constexpr size_t kPipelineBytes = 128 * 1024;
  uint64_t matching = 0;
  for (uint64_t sent = 0, received = 0; received < count;) {
    std::string commands;
    while (sent < count && commands.size() < kPipelineBytes) {
      commands += encode_command(command(sent++));
    }
    send(commands);
    for (; received < sent; ++received) {
      if (read_response().starts_with(expected_prefix)) {
        ++matching;
      }
    }
  }
  return matching;
}

std::string RedisClient::try_receive() {
  size_t size = 0;
  while ((size = resp_response_size(std::string_view(received_).substr(consumed_))) == 0) {
    received_.erase(0, consumed_);
    consumed_ = 0;
    if (!read_more(descriptor_, received_)) {
      return {};
    }
  }
  consumed_ += size;
  return received_.substr(consumed_ - size, size);
}

}  // namespace quorate::bench
