// SPDX-License-Identifier: Apache-2.0
// RedisAddress: the address of an external Redis server that backs a cache region (a named cache).
// The region's settings give it as:
//
//   redis://[[user]:password@]host[:port][/database]
//
// User and password are percent-encoded. An IPv6 host is written in brackets.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::service::cache {

struct RedisAddress {
  std::string host = {};
  uint16_t port = 6379;
  uint32_t database = 0;
  std::string user = {};
  std::string password = {};

  // The address without user and password.
  [[nodiscard]] std::string to_redacted_string() const;
  bool operator==(const RedisAddress&) const = default;
};

[[nodiscard]] Result<RedisAddress> parse_redis_url(std::string_view text);

}  // namespace quorate::service::cache
