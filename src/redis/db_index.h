// SPDX-License-Identifier: Apache-2.0
// The argument of SELECT, for code that follows a list of commands without running them.
#pragma once

#include <optional>
#include <string_view>

#include "redis/store.h"
#include "state/decimal.h"

namespace quorate::redis {

// Returns nullopt if SELECT would fail, and so keep the current database.
[[nodiscard]] inline std::optional<DbIndex> parse_db_index(std::string_view text) {
  int64_t index = 0;
  if (!state::parse_int64(text, index) || index < 0 || index >= kDatabaseCount) {
    return std::nullopt;
  }
  return static_cast<DbIndex>(index);
}

}  // namespace quorate::redis
