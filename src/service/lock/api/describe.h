// SPDX-License-Identifier: Apache-2.0
// The description of locks for the list of services.
#pragma once

#include "verb/service_info.h"

namespace quorate::service {

[[nodiscard]] ServiceInfo describe_lock();

}  // namespace quorate::service
