// SPDX-License-Identifier: Apache-2.0
// Credentials from the Authorization header: "Bearer TOKEN", or "Basic" with user and password.
// Without that header, a token may be in X-API-Key, as clients of two original systems do.
#pragma once

#include <string_view>

#include "base/status.h"
#include "http/message.h"
#include "listener/authenticator.h"

namespace quorate::http {

// An empty header gives no credentials. An unknown scheme or a malformed value is kUnauthenticated.
[[nodiscard]] Result<listener::Credentials> read_credentials(std::string_view header,
                                                             std::string_view api_key = {});
[[nodiscard]] inline Result<listener::Credentials> read_credentials(const Request& request) {
  return read_credentials(request.header("Authorization").value_or(""),
                          request.header("X-API-Key").value_or(""));
}

}  // namespace quorate::http
