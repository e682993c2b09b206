// SPDX-License-Identifier: Apache-2.0
// CSV in the format of RFC 4180, except that quoted fields in the input cannot contain line ends.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Maps the columns of the table to the fields of a line.
struct CsvColumnMap {
  size_t count = 0;
  std::vector<size_t> field_of_column;
};

// Matches the table's columns to CSV fields by the names in the `header` line. If the option
// `header` is 'false', the fields are taken to be in the order of the columns.
[[nodiscard]] Result<CsvColumnMap> csv_columns(const kernel::ConnectorTable& table,
                                               std::string_view header);
[[nodiscard]] bool has_header(const kernel::ConnectorTable& table);

// Calls `visit` for each field. An empty unquoted field is NULL, and is passed as a view whose
// data() is null. Quoted fields are unescaped into `unquoted`, which must have enough capacity not
// to reallocate, because the views point into it.
[[nodiscard]] Status split_csv(std::string_view line, size_t fields,
                               std::vector<std::string>& unquoted,
                               const std::function<void(size_t, std::string_view)>& visit);

// Returns the end of the row that starts at `begin`: the first newline outside quotes. This is for
// the CSV that a job writes, whose quoted fields may contain newlines.
[[nodiscard]] size_t end_of_csv_row(std::string_view text, size_t begin);

}  // namespace quorate::stream
