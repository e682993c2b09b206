// SPDX-License-Identifier: Apache-2.0
// Converts the options of a Database's calls to those of the store, and the store's answers to
// those of a Database.
#pragma once

#include <string>

#include "kv/api.h"
#include "quorate/database.h"

namespace quorate {

// The results have views of the options.
[[nodiscard]] kv::WriteOptions write_options(const WriteOptions& options);
[[nodiscard]] kv::WriteOptions write_options(const PutOptions& options);
[[nodiscard]] kv::ReadOptions read_options(const GetOptions& options);

[[nodiscard]] kv::Lifetime lifetime_of(const PutOptions& options);
// For a new expiry time. A TTL that is not positive means that the key expires at once.
[[nodiscard]] kv::Lifetime lifetime_of(Duration ttl);
// Returns invalid_argument if there are several conditions.
[[nodiscard]] Result<kv::Condition> condition_of(const PutOptions& options);

[[nodiscard]] Entry entry_of(const kv::Item& item, const state::Origin& origin);

}  // namespace quorate
