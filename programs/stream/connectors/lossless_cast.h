// SPDX-License-Identifier: Apache-2.0
// Checks that a value of the input fits its column. DuckDB's casts reject a value that is too
// large, but they round 1.6 to the integer 2, read true as 1, and cut the time off a date.
#pragma once

#include <string_view>

#include "base/status.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {

// Returns true if check_lossless_cast() applies to the type or to a value nested in it.
[[nodiscard]] bool needs_lossless_cast_check(const kernel::JsonShape& shape);

// Fails if a cast would change the value. `text` is a CSV field, or a JSON value with or without
// quotes. Text that cannot be parsed as the type passes this check, because the cast rejects it.
[[nodiscard]] Status check_lossless_cast(std::string_view text, const kernel::JsonShape& shape);

}  // namespace quorate::stream
