// SPDX-License-Identifier: Apache-2.0
// The description of keys and values for the list of services.
#pragma once

#include "verb/service_info.h"

namespace quorate::kv {

[[nodiscard]] ServiceInfo describe_kv();

}  // namespace quorate::kv
