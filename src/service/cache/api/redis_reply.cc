// SPDX-License-Identifier: Apache-2.0
#include "service/cache/api/redis_reply.h"

#include <optional>

#include "base/text.h"

namespace quorate::server {
namespace {

constexpr int64_t kReplyBytesMax = 512LL * 1024 * 1024;  // of a Redis string
constexpr int64_t kReplyItemsMax = 1'000;

std::optional<std::string_view> take_line(std::string_view& bytes) {
  const size_t end = bytes.find("\r\n");
  if (end == std::string_view::npos) {
    return std::nullopt;
  }
  const std::string_view line = bytes.substr(0, end);
  bytes.remove_prefix(end + 2);
  return line;
}

// No array.
Taken take_item(char kind, std::string_view text, std::string_view& bytes, RedisReply& reply) {
  if (kind == '+' || kind == '-' || kind == ':') {
    reply.items.emplace_back(text);
    return Taken::kWhole;
  }
  int64_t size = 0;
  if (kind != '$' || !read_whole(text, size) || size > kReplyBytesMax) {
    return Taken::kWrong;
  }
  if (size < 0) {
    reply.items.emplace_back();
    return Taken::kWhole;
  }
  const auto length = static_cast<size_t>(size);
  if (bytes.size() < length + 2) {
    return Taken::kPart;
  }
  reply.items.emplace_back(bytes.substr(0, length));
  bytes.remove_prefix(length + 2);
  return Taken::kWhole;
}

}  // namespace

Taken take_reply(std::string_view& bytes, RedisReply& reply) {
  reply = {};
  std::string_view rest = bytes;
  int64_t left = 1;
  for (bool is_first = true; left > 0; --left) {
    const std::optional<std::string_view> line = take_line(rest);
    if (!line.has_value()) {
      return Taken::kPart;
    }
    if (line->empty()) {
      return Taken::kWrong;
    }
    if (is_first && line->front() == '*') {
      if (!read_whole(line->substr(1), left) || left > kReplyItemsMax) {
        return Taken::kWrong;
      }
      ++left;  // the loop takes one for this line
    } else {
      reply.is_error = is_first && line->front() == '-';
      const Taken taken = take_item(line->front(), line->substr(1), rest, reply);
      if (taken != Taken::kWhole) {
        return taken;
      }
    }
    is_first = false;
  }
  bytes = rest;
  return Taken::kWhole;
}

void write_command(const std::vector<std::string_view>& words, std::string& out) {
  out += '*' + std::to_string(words.size()) + "\r\n";
  for (const std::string_view word : words) {
    out += '$' + std::to_string(word.size()) + "\r\n";
    out += word;
    out += "\r\n";
  }
}

}  // namespace quorate::server
