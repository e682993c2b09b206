// SPDX-License-Identifier: Apache-2.0
// JsonRows: reads plain JSON objects straight into columns, much faster than the JSON functions of
// SQL do.
//
// Plain is what programs usually write: each field has the type of its column, or is NULL, or is
// missing. Fields that are no column are skipped. A batch with any other line is refused as a
// whole, and the caller leaves it to the JSON functions. So the result is always theirs.
//
// field_name.h defines which fields a column has.
#pragma once

#include <deque>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/connectors/field_name.h"
#include "programs/stream/connectors/json_scanner.h"
#include "programs/stream/kernel/input.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream {

class JsonRows {
 public:
  // Null if it cannot read the type of a column, or if there is none.
  [[nodiscard]] static std::unique_ptr<JsonRows> make(const std::vector<kernel::Column>& columns);

  // REQUIRES: lines.size() <= kBatchRowsMax. False: not all are plain. The lines must outlive the
  // use of the batch.
  [[nodiscard]] bool read(std::span<const std::string_view> lines);
  // Notes which columns some line had that was read last.
  void note_found(std::vector<bool>& found) const;
  // The first rows of what was read last.
  [[nodiscard]] kernel::Batch batch(size_t rows) { return rows_.batch(rows); }

 private:
  using Type = kernel::ValueRows::Type;
  struct Field {
    Type type;
    void* values = nullptr;  // of the column
    size_t last_row = 0;     // where it was found last, counted from 1
    bool is_exact = false;   // its name there was spelled like that of the column
  };
  // Lines mostly have the same fields in the same order, so the field that the line before had at a
  // place is expected there.
  struct Guess {
    std::string name;  // with the quote behind it
    FoundName column;
  };

  explicit JsonRows(const std::vector<Type>& types) : rows_(types) {}
  [[nodiscard]] bool read_row(std::string_view line, size_t row);
  // Finds the column that the next field belongs to, if there is one.
  [[nodiscard]] bool find_column(JsonScanner& scanner, size_t place, FoundName& column);
  [[nodiscard]] bool read_field(JsonScanner& scanner, FoundName column, size_t row);
  [[nodiscard]] bool read_value(JsonScanner& scanner, size_t column, size_t row);
  [[nodiscard]] bool read_time(std::string_view text, kernel::Time& time);

  kernel::ValueRows rows_;
  std::vector<std::string> names_;  // of the columns
  std::vector<Field> fields_;
  std::vector<Guess> guesses_;         // by place
  std::deque<std::string> unescaped_;  // texts that are not as they stand in the line
  std::string day_;                    // the last date that was read, and when it begins
  kernel::Time day_begin_ = 0;
};

}  // namespace quorate::stream
