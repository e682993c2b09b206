// SPDX-License-Identifier: Apache-2.0
// Declares the ServiceInfo of the stream processing service, which manages SQL jobs. The server
// registers the service through this description (see server/all_services.h).
#pragma once

#include "verb/service_info.h"

namespace quorate::service {

[[nodiscard]] ServiceInfo describe_stream();

}  // namespace quorate::service
