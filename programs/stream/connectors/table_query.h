// SPDX-License-Identifier: Apache-2.0
// Builds the SQL with which a source turns its raw input into the rows of a table.
#pragma once

#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Returns the table without its computed columns.
[[nodiscard]] kernel::ConnectorTable without_computed(const kernel::ConnectorTable& table);

// Returns which columns of without_computed() a source must parse: those that queries use, and
// those needed for the key, the event time and computed columns.
[[nodiscard]] std::vector<bool> required_columns(const kernel::Engine& engine,
                                                 const kernel::ConnectorTable& table);

// Returns the columns with the types that they have in the input, where timestamps may be numbers.
[[nodiscard]] std::vector<kernel::ColumnSpec> input_columns(const kernel::ConnectorTable& table);

// Returns "SELECT <values> FROM <from>". `values` has one SQL expression for each column of the
// table that is not computed, which is converted to that column's type. An empty expression yields
// NULL.
[[nodiscard]] std::string conversion_query(const kernel::ConnectorTable& table,
                                           const std::vector<std::string>& values,
                                           const std::string& from);
// Returns a query that selects all columns of the table, followed by the watermark. Its input
// `from` must have the table's non-computed columns and the message metadata. The column for a
// row's arrival time is NULL; the class SourceDispatcher fills it in later.
[[nodiscard]] std::string table_query(const kernel::ConnectorTable& table, const std::string& from);

// Returns the subquery that computes the rows of a generator source from the option `values`. The
// expressions in that option can use the row counter `n`, a column of the input table `edge` (see
// Engine::compile()).
[[nodiscard]] std::string generator_query(const kernel::ConnectorTable& table);

// Fails if an expression in the table's options is invalid. The error names the option.
[[nodiscard]] Status check_expressions(kernel::Engine& engine, const kernel::ConnectorTable& table);

// Returns the format of the table's timestamps, such as "zoned" or "s": the option `timestamps`, or
// its default.
[[nodiscard]] std::string timestamp_format(const kernel::ConnectorTable& table);

}  // namespace quorate::stream
