// SPDX-License-Identifier: Apache-2.0
// A minimal HTTP/1.1 client for benches: builds requests and detects complete responses.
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
// Returns the size of the response at the front of `heard`, or zero if it is incomplete.
[[nodiscard]] size_t http_size(std::string_view heard);
// Returns the body of a complete response.
[[nodiscard]] std::string_view http_body(std::string_view response);
// Sends the request on a new connection and returns the response body. An error fails the run.
std::string http_ask(uint16_t port, const std::string& request);
// Retries the request on each port in turn until it succeeds. For servers that are starting or
// electing a leader.
std::string http_insist(const std::vector<uint16_t>& ports, const std::string& request);
// Returns the number in the first field with this name. A missing field fails the run.
[[nodiscard]] uint64_t json_number(const std::string& json, const std::string& field);

// Clients that send the requests that `make` returns.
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
