// SPDX-License-Identifier: Apache-2.0
#include "service/cache/redis_address.h"

#include <optional>

#include "base/parse.h"
#include "base/text.h"

namespace quorate::service::cache {
namespace {

constexpr std::string_view kScheme = "redis://";

Status invalid_address_error(std::string_view reason) {
  return {Code::kInvalidArgument,
          "'redis' must be redis://[user:password@]host[:port][/database]: " + std::string(reason)};
}

// Truncates `text` at `at` and returns what followed that position, or nothing if `at` is npos.
std::optional<std::string_view> split_off_suffix(std::string_view& text, size_t at) {
  if (at == std::string_view::npos) {
    return std::nullopt;
  }
  const std::string_view rest = text.substr(at + 1);
  text = text.substr(0, at);
  return rest;
}

Status parse_user_info(std::string_view user_info, RedisAddress& address) {
  const std::optional<std::string_view> password = split_off_suffix(user_info, user_info.find(':'));
  const std::optional<std::string> user = percent_decode(user_info);
  const std::optional<std::string> decoded_password = percent_decode(password.value_or(""));
  if (!password.has_value() || !user.has_value() || !decoded_password.has_value()) {
    return invalid_address_error("cannot decode the user and password");
  }
  address.user = *user;
  address.password = *decoded_password;
  return Status::success();
}

}  // namespace

std::string RedisAddress::to_redacted_string() const {
  return Address{host, port}.text() + "/" + std::to_string(database);
}

Result<RedisAddress> parse_redis_url(std::string_view text) {
  if (!text.starts_with(kScheme)) {
    return invalid_address_error("it does not begin with redis://");
  }
  text.remove_prefix(kScheme.size());
  RedisAddress address;
  if (const size_t at = text.rfind('@'); at != std::string_view::npos) {
    RETURN_IF_ERROR(parse_user_info(text.substr(0, at), address));
    text.remove_prefix(at + 1);
  }
  const std::optional<std::string_view> database = split_off_suffix(text, text.find('/'));
  if (database.has_value() && !database->empty() &&
      !parse_whole_number(*database, address.database)) {
    return invalid_address_error("the database is not a number");
  }
  const std::optional<Address> server = parse_address(text, address.port);
  if (!server.has_value() || server->port == 0) {
    return invalid_address_error("the host is missing, or the port is not a number");
  }
  address.host = server->host;
  address.port = server->port;
  return address;
}

}  // namespace quorate::service::cache
