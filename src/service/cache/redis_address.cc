// SPDX-License-Identifier: Apache-2.0
#include "service/cache/redis_address.h"

#include <optional>

#include "base/text.h"

namespace quorate::service::cache {
namespace {

constexpr std::string_view kScheme = "redis://";

Status wrong(std::string_view what) {
  return {Code::kInvalidArgument,
          "'redis' must be redis://[user:password@]host[:port][/database]: " + std::string(what)};
}

// Truncates `text` at `at` and returns what followed that position, or nothing if `at` is npos.
std::optional<std::string_view> cut(std::string_view& text, size_t at) {
  if (at == std::string_view::npos) {
    return std::nullopt;
  }
  const std::string_view rest = text.substr(at + 1);
  text = text.substr(0, at);
  return rest;
}

Status read_login(std::string_view login, RedisAddress& address) {
  const std::optional<std::string_view> password = cut(login, login.find(':'));
  const std::optional<std::string> user = percent_decode(login);
  const std::optional<std::string> secret = percent_decode(password.value_or(""));
  if (!password.has_value() || !user.has_value() || !secret.has_value()) {
    return wrong("cannot decode the user and password");
  }
  address.user = *user;
  address.password = *secret;
  return Status::success();
}

}  // namespace

std::string RedisAddress::shown() const {
  const bool is_bare = host.find(':') == std::string::npos;
  return (is_bare ? host : "[" + host + "]") + ":" + std::to_string(port) + "/" +
         std::to_string(database);
}

Result<RedisAddress> parse_redis(std::string_view text) {
  if (!text.starts_with(kScheme)) {
    return wrong("it does not begin with redis://");
  }
  text.remove_prefix(kScheme.size());
  RedisAddress address;
  if (const size_t at = text.rfind('@'); at != std::string_view::npos) {
    RETURN_IF_ERROR(read_login(text.substr(0, at), address));
    text.remove_prefix(at + 1);
  }
  const std::optional<std::string_view> database = cut(text, text.find('/'));
  if (database.has_value() && !database->empty() && !read_whole(*database, address.database)) {
    return wrong("the database is not a number");
  }
  const bool is_bracketed = text.starts_with('[') && text.find(']') != std::string_view::npos;
  const size_t colon = text.find(':', is_bracketed ? text.find(']') : 0);
  const std::optional<std::string_view> port = cut(text, colon);
  if (port.has_value() && (!read_whole(*port, address.port) || address.port == 0)) {
    return wrong("the port is not a number");
  }
  address.host = is_bracketed ? text.substr(1, text.size() - 2) : text;
  if (address.host.empty()) {
    return wrong("the host is missing");
  }
  return address;
}

}  // namespace quorate::service::cache
