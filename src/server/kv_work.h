// SPDX-License-Identifier: Apache-2.0
// The work of requests on keys that their size does not show: how many bytes of present values each
// replica has to copy for a command, and how many the answer to a query has.
#pragma once

#include "node/options.h"

namespace quorate::server {

[[nodiscard]] node::Costs kv_costs();

}  // namespace quorate::server
