// SPDX-License-Identifier: Apache-2.0
#include "http/credentials.h"

#include "base/text.h"

namespace quorate::http {
namespace {

// Returns the rest of the header if it begins with the scheme, ignoring case.
std::optional<std::string_view> strip_scheme(std::string_view header, std::string_view scheme) {
  if (header.size() <= scheme.size() || header[scheme.size()] != ' ') {
    return std::nullopt;
  }
  for (size_t at = 0; at < scheme.size(); ++at) {
    if ((header[at] | 0x20) != scheme[at]) {
      return std::nullopt;
    }
  }
  std::string_view rest = header.substr(scheme.size());
  rest.remove_prefix(std::min(rest.find_first_not_of(' '), rest.size()));
  return rest;
}

}  // namespace

Result<listener::Credentials> read_credentials(std::string_view header, std::string_view api_key) {
  if (header.empty()) {
    return listener::Credentials{"", std::string(api_key)};
  }
  const Status malformed_error(Code::kUnauthenticated, "cannot parse the Authorization header");
  if (const auto token = strip_scheme(header, "bearer")) {
    if (token->empty()) {
      return malformed_error;
    }
    return listener::Credentials{"", std::string(*token)};
  }
  const auto encoded = strip_scheme(header, "basic");
  const auto user_and_password = encoded ? base64_decode(*encoded) : std::nullopt;
  const size_t colon = user_and_password ? user_and_password->find(':') : std::string::npos;
  if (colon == std::string::npos || colon == 0) {
    return malformed_error;
  }
  return listener::Credentials{user_and_password->substr(0, colon),
                               user_and_password->substr(colon + 1)};
}

}  // namespace quorate::http
