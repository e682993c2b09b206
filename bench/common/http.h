// SPDX-License-Identifier: Apache-2.0
// HTTP for the clients of benches: requests as bytes, and whether a response is there.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "bench/common/closed_loop.h"

namespace quorate::bench {

[[nodiscard]] std::string http_request(std::string_view method, std::string_view path,
                                       std::string_view body = {});
// The size of the response at the front of `heard`; zero if a part of it is missing.
[[nodiscard]] size_t http_size(std::string_view heard);
// The body of one whole response.
[[nodiscard]] std::string_view http_body(std::string_view response);
// Sends the request over a connection of its own, and returns the body of the response. An error
// ends the run.
std::string http_ask(uint16_t port, const std::string& request);
// Sends the request to one port after the other until it succeeds; for servers that are starting
// or electing a leader.
std::string http_insist(const std::vector<uint16_t>& ports, const std::string& request);
// The number in the first field of this name. A missing field ends the run.
[[nodiscard]] uint64_t json_number(const std::string& json, const std::string& field);

// Clients that send the requests that make() gives them.
class HttpConversation final : public Conversation {
 public:
  using Make = std::function<std::string(size_t client)>;

  HttpConversation(size_t clients, Make make) : make_(std::move(make)), asked_(clients) {}
  [[nodiscard]] std::string_view next(size_t client) override {
    asked_[client] = make_(client);
    return asked_[client];
  }
  [[nodiscard]] Heard hear(size_t client, std::string_view answer) override;

 private:
  const Make make_;
  std::vector<std::string> asked_;
};

}  // namespace quorate::bench
