// SPDX-License-Identifier: Apache-2.0
// Decoder: from lines of text to the rows of a table, with the watermark as one more column.
//
// A row whose watermark is far ahead of the clock has none: a single wrong date would make all rows
// late that come after it.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "engine/stream/edges/json_fields.h"
#include "engine/stream/edges/json_rows.h"
#include "engine/stream/kernel/engine.h"
#include "engine/stream/kernel/input.h"

namespace quorate::stream {

class Decoder {
 public:
  // The format is an option of the table: json (default) or csv. Columns that no query uses are
  // NULL. `header`: the first line of a CSV file, unless it has none.
  [[nodiscard]] static Result<std::unique_ptr<Decoder>> make(kernel::Engine& engine,
                                                             const kernel::Table& table,
                                                             std::string_view header);

  // `name` and `first` say in errors which line it was.
  [[nodiscard]] Status push(std::span<const std::string_view> lines, const std::string& name,
                            uint64_t first, const kernel::Visit& visit);
  [[nodiscard]] uint64_t skipped_lines() const { return skipped_; }
  // The columns that no line had so far, if any was read: perhaps they are misspelled.
  [[nodiscard]] std::vector<std::string> missing_columns() const;

 private:
  Decoder() = default;
  [[nodiscard]] Status fill(std::span<const std::string_view> lines);
  void fill_complete(std::span<const std::string_view> lines);
  // Hands rows on.
  [[nodiscard]] Status give(kernel::Batch& rows, const kernel::Visit& visit) const;
  [[nodiscard]] Status push_each(std::span<const std::string_view> lines, const std::string& name,
                                 uint64_t first, const kernel::Visit& visit);

  bool csv_ = false;
  bool skip_ = false;  // lines that cannot be read, instead of an end with an error
  size_t fields_ = 1;
  size_t watermark_ = 0;    // the number of its column
  kernel::Time ahead_ = 0;  // how far watermarks may be ahead of the clock; 0: there are none
  std::unique_ptr<JsonRows> plain_rows_;  // none: the table has a column that is not plain
  kernel::Chain plain_;                   // for what those hold
  std::unique_ptr<kernel::TextRows> texts_;
  std::vector<std::string> unquoted_;  // holds CSV fields that are not as they stand in the line
  kernel::Chain chain_;                // for those
  kernel::Shape shape_;                // of a line of JSON
  JsonFields json_;
  std::vector<bool> found_;             // of its names: some line had it
  bool has_gaps_ = false;               // a line has lacked a field, and others will
  std::vector<std::string> completed_;  // the lines with all fields
  uint64_t skipped_ = 0;
};

}  // namespace quorate::stream
