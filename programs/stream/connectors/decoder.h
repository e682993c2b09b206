// SPDX-License-Identifier: Apache-2.0
// Decoder: from lines of text to the rows of a table, with the watermark as one more column.
//
// A row whose watermark is far ahead of the clock has none: a single wrong date would make all rows
// late that come after it.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/stream/connectors/changes.h"
#include "programs/stream/connectors/json.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Message: what a topic or a queue knows of a line besides its text.

struct Message {
  std::optional<std::string_view> key = {};
  std::optional<kernel::Time> time = {};
  int64_t partition = 0;
  int64_t offset = 0;  // in a queue, its id
  std::map<std::string_view, std::optional<std::string_view>> headers = {};
};

// MessageRows: the parts of messages that a table uses (Table::message), as a batch.
class MessageRows {
 public:
  // REQUIRES: the table uses some.
  explicit MessageRows(const kernel::Table& table);

  // The columns of the batch. It has headers as a text in JSON.
  [[nodiscard]] const std::vector<kernel::Column>& columns() const { return columns_; }
  // A row for each of the numbers. It is valid until the next call.
  [[nodiscard]] kernel::Batch batch(std::span<const Message> messages,
                                    std::span<const size_t> numbers);

 private:
  void set(size_t column, size_t row, const Message& message);

  const std::vector<kernel::Column> columns_;
  kernel::ValueRows rows_;
  std::deque<std::string> texts_;
};

struct SkippedLine {
  std::string place;  // FILE:LINE, TOPIC[PARTITION]:OFFSET or QUEUE:ID
  std::string line;
  std::string error;
};

class Decoder {
 public:
  // The format is an option of the table: json (default), debezium or csv. Columns that no query
  // uses are NULL. `header`: the first line of a CSV file, unless it has none.
  [[nodiscard]] static Result<std::unique_ptr<Decoder>> make(kernel::Engine& engine,
                                                             const kernel::Table& table,
                                                             std::string_view header);

  // `name` and `first` say in errors which line it was. A topic or a queue has a message for each
  // line, and must pass them if needs_messages().
  [[nodiscard]] Status push(std::span<const std::string_view> lines, const std::string& name,
                            uint64_t first, const kernel::Visit& visit,
                            std::span<const Message> messages = {});
  [[nodiscard]] bool needs_messages() const { return message_rows_ || changes_; }
  // True if an empty line is a row: in CSV with one column, that is how NULL is written.
  [[nodiscard]] bool reads_empty_lines() const { return csv_ && fields_ == 1; }
  [[nodiscard]] uint64_t skipped_lines() const { return skipped_; }
  // Those since the last call.
  [[nodiscard]] std::vector<SkippedLine> take_skipped() { return std::exchange(unread_, {}); }
  // The columns that no line had so far, if any was read: perhaps they are misspelled.
  [[nodiscard]] std::vector<std::string> missing_columns() const;

 private:
  struct Input {  // the arguments of push()
    std::span<const std::string_view> lines;
    const std::string& name;
    uint64_t first;
    const kernel::Visit& visit;
    std::span<const Message> messages;
  };
  using Lines = std::span<const std::string_view>;
  using Origins = std::span<const size_t>;  // of each text, the number of its line in the input

  Decoder() = default;
  [[nodiscard]] Status prepare_csv(kernel::Engine& engine, const kernel::Table& table,
                                   const std::vector<bool>& used, std::string_view header);
  [[nodiscard]] Status prepare_json(kernel::Engine& engine, const kernel::Table& table,
                                    const std::vector<bool>& used);
  [[nodiscard]] Status prepare_rows(kernel::Engine& engine, const kernel::Table& table);
  [[nodiscard]] Status fill(Lines lines);
  void fill_complete(Lines lines);
  [[nodiscard]] Status push_changes(const Input& input);
  [[nodiscard]] Status push_texts(Lines texts, Origins origins, const Input& input);
  [[nodiscard]] Status push_each(Lines texts, Origins origins, const Input& input);
  // Makes rows of the batch and hands them on. `is_read` says whether a failure came after that.
  [[nodiscard]] Status convert(const kernel::Chain& chain, kernel::Batch batch, Origins origins,
                               const Input& input, bool& is_read);
  [[nodiscard]] Status give(kernel::Batch& rows, const kernel::Visit& visit) const;
  // Skips the line, or fails.
  [[nodiscard]] Status reject(const Input& input, size_t line, const Status& why);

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
  std::optional<Changes> changes_;
  std::optional<MessageRows> message_rows_;
  kernel::Chain rows_;           // from what was read to the rows of the table
  std::vector<size_t> numbers_;  // 0, 1, 2 and so on
  uint64_t skipped_ = 0;
  std::vector<SkippedLine> unread_;
};

}  // namespace quorate::stream
