// SPDX-License-Identifier: Apache-2.0
// Collections of rows as bytes, in the format of DuckDB's own storage.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

// Appends them, without a copy in between: a state may have gigabytes.
void write_rows(const std::vector<const duckdb::ColumnDataCollection*>& rows, std::string& out);
// Throws if the bytes are damaged, or hold other columns than these.
[[nodiscard]] duckdb::unique_ptr<duckdb::ColumnDataCollection> from_bytes(
    std::string_view bytes, const duckdb::vector<duckdb::LogicalType>& types);

}  // namespace quorate::stream::kernel
