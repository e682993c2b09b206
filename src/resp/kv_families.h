// SPDX-License-Identifier: Apache-2.0
// The KV.* commands, which Redis does not have.
#pragma once

#include <span>

#include "resp/command.h"

namespace quorate::resp {

// Commands on one key, on many keys, and on keyspaces.
[[nodiscard]] std::span<const Row> kv_rows();
// Pages and indexes.
[[nodiscard]] std::span<const Row> kv_page_rows();
// Atomic operations: transactions and buckets.
[[nodiscard]] std::span<const Row> kv_txn_rows();
[[nodiscard]] std::span<const Row> kv_watch_rows();

}  // namespace quorate::resp
