// SPDX-License-Identifier: Apache-2.0
// RedisReply: a response of a Redis server, flat: the items of an array, or one text.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::server {

struct RedisReply {
  bool is_error = false;
  std::vector<std::string> items = {};  // an empty text for null
};

enum class Taken : uint8_t { kWhole, kPart, kWrong };
// Takes one response from the front of the bytes, if it is whole.
[[nodiscard]] Taken take_reply(std::string_view& bytes, RedisReply& reply);

void write_command(const std::vector<std::string_view>& words, std::string& out);

}  // namespace quorate::server
