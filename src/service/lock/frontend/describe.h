// SPDX-License-Identifier: Apache-2.0
// Describes the lock service to the server, which keeps a list of all services.
#pragma once

#include "verb/service_info.h"

namespace quorate::service {

[[nodiscard]] ServiceInfo describe_lock();

}  // namespace quorate::service
