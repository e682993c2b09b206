// SPDX-License-Identifier: Apache-2.0
// HTTP for the clients of benches: requests as bytes, and whether a response is there.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "bench/closed_loop.h"

namespace quorate::bench {

[[nodiscard]] std::string http_request(std::string_view method, std::string_view path,
                                       std::string_view body = {});
// Sends the request over a connection of its own and returns the response. The result is empty if
// that fails, or if the response is an error.
[[nodiscard]] std::string http_ask(uint16_t port, const std::string& request);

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
  [[nodiscard]] const std::string& first_error() const { return first_error_; }

 private:
  const Make make_;
  std::vector<std::string> asked_;
  std::string first_error_;
};

}  // namespace quorate::bench
