// SPDX-License-Identifier: Apache-2.0
// Describes the key-value service (its name, help texts and metrics) for the server's list of
// services.
#pragma once

#include "verb/service_info.h"

namespace quorate::kv {

[[nodiscard]] ServiceInfo describe_kv();

}  // namespace quorate::kv
