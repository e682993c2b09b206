// SPDX-License-Identifier: Apache-2.0
// Credentials from the Authorization header: "Bearer TOKEN", or "Basic" with user and password.
#pragma once

#include <string_view>

#include "base/status.h"
#include "listener/authenticator.h"

namespace quorate::http {

// An empty header gives no credentials. An unknown scheme or a malformed value is kUnauthenticated.
[[nodiscard]] Result<listener::Credentials> read_credentials(std::string_view header);

}  // namespace quorate::http
