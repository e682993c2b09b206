// SPDX-License-Identifier: Apache-2.0
// Credentials from the Authorization header: "Bearer TOKEN", or "Basic" with user and password.
#pragma once

#include <string_view>

#include "base/status.h"
#include "listener/gate.h"

namespace quorate::http {

// None for an empty header. Unauthenticated for any other scheme, or what cannot be read.
[[nodiscard]] Result<listener::Credentials> read_credentials(std::string_view header);

}  // namespace quorate::http
