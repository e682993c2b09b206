// SPDX-License-Identifier: Apache-2.0
// Converts the options of a Database's calls to those of the store, and the store's answers to
// those of a Database.
#pragma once

#include <string>

#include "quorate/database.h"
#include "kv/api.h"

namespace quorate {

// The results have views of the options.
[[nodiscard]] service::kv::WriteOptions write_options(const WriteOptions& options);
[[nodiscard]] service::kv::WriteOptions write_options(const PutOptions& options);
[[nodiscard]] service::kv::ReadOptions read_options(const GetOptions& options);

[[nodiscard]] service::kv::Lifetime lifetime_of(const PutOptions& options);
// For a new expiry time. A TTL that is not positive means that the key expires at once.
[[nodiscard]] service::kv::Lifetime lifetime_of(Duration ttl);
// Returns invalid_argument if there are several conditions.
[[nodiscard]] Result<service::kv::Condition> condition_of(const PutOptions& options);

[[nodiscard]] Entry entry_of(const service::kv::Item& item, const service::Origin& origin);

}  // namespace quorate
