// SPDX-License-Identifier: Apache-2.0
// The description of queues for the list of services.
#pragma once

#include "verb/service_info.h"

namespace quorate::service {

[[nodiscard]] ServiceInfo describe_queue();

}  // namespace quorate::service
