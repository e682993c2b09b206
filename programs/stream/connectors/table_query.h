// SPDX-License-Identifier: Apache-2.0
// The query by which a source makes the rows of a table from what it has read.
#pragma once

#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// The table with only the columns that its source has: without those that are computed.
[[nodiscard]] kernel::Table read_table(const kernel::Table& table);

// Returns which of those a source must fill: what queries use, and what a row cannot be without.
[[nodiscard]] std::vector<bool> wanted_columns(const kernel::Engine& engine,
                                               const kernel::Table& table);

// The columns as the lines of a source have them: timestamps can be numbers there.
[[nodiscard]] std::vector<kernel::Column> read_columns(const kernel::Table& table);

// A query for the columns of read_table(), from expressions over `from`. NULL where the expression
// is empty.
[[nodiscard]] std::string read_query(const kernel::Table& table,
                                     const std::vector<std::string>& values,
                                     const std::string& from);
// A query for all columns of the table, then the watermark. `from` has those of read_table(), and
// the parts of messages. The time of arrival is left to the feed.
[[nodiscard]] std::string table_query(const kernel::Table& table, const std::string& from);

// A table of the rows that a generator makes from the column n of the table `edge`.
[[nodiscard]] std::string generated_rows(const kernel::Table& table);

// Fails if an expression in the options of the table is wrong, and names the option.
[[nodiscard]] Status check_expressions(kernel::Engine& engine, const kernel::Table& table);

}  // namespace quorate::stream
