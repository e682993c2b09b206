// SPDX-License-Identifier: Apache-2.0
// Builds the SQL with which a source turns its raw input into the rows of a table.
#pragma once

#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Returns the table without its computed columns.
[[nodiscard]] kernel::Table read_table(const kernel::Table& table);

// Returns which columns of read_table() a source must parse: those that queries use, and those
// needed for the key, the event time and computed columns.
[[nodiscard]] std::vector<bool> wanted_columns(const kernel::Engine& engine,
                                               const kernel::Table& table);

// Returns the columns with the types that they have in the input, where timestamps may be numbers.
[[nodiscard]] std::vector<kernel::Column> read_columns(const kernel::Table& table);

// Returns a query that computes the columns of read_table() from the expressions `values` over
// `from`. An empty expression yields NULL.
[[nodiscard]] std::string read_query(const kernel::Table& table,
                                     const std::vector<std::string>& values,
                                     const std::string& from);
// Returns a query for all columns of the table, followed by the watermark. `from` has the columns
// of read_table() and the message metadata. The arrival time is left NULL for Feed to fill in.
[[nodiscard]] std::string table_query(const kernel::Table& table, const std::string& from);

// Returns the subquery by which a generator computes its rows from the option `values`. The counter
// is the column n of `edge`, the input table of Engine::compile().
[[nodiscard]] std::string generated_rows(const kernel::Table& table);

// Fails if an expression in the table's options is invalid. The error names the option.
[[nodiscard]] Status check_expressions(kernel::Engine& engine, const kernel::Table& table);

// Returns the option `timestamps`, or its default.
[[nodiscard]] std::string timestamps_of(const kernel::Table& table);

}  // namespace quorate::stream
