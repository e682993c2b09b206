// SPDX-License-Identifier: Apache-2.0
// Serializes collections of rows, in DuckDB's own storage format.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

// Appends the rows to `out` without an intermediate copy, since state can be gigabytes.
void write_rows(const std::vector<const duckdb::ColumnDataCollection*>& rows, std::string& out);
// Throws if the bytes are corrupt or their column types differ from `types`.
[[nodiscard]] duckdb::unique_ptr<duckdb::ColumnDataCollection> read_rows(
    std::string_view bytes, const duckdb::vector<duckdb::LogicalType>& types);

}  // namespace quorate::stream::kernel
