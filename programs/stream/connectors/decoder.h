// SPDX-License-Identifier: Apache-2.0
// RowDecoder: parses lines of text into the rows of a table, with the watermark as an extra column.
//
// A watermark that is ahead of the wall clock is replaced by NULL, unless the rows before it
// confirm it. Otherwise a single wrong time would make all following rows late.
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

#include "programs/stream/connectors/changelog_decoder.h"
#include "programs/stream/connectors/json.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// The metadata of the Kafka or queue message from which an input line came.
struct MessageMetadata {
  std::optional<std::string_view> key = {};
  std::optional<kernel::Time> time = {};
  int64_t partition = 0;
  int64_t offset = 0;  // for a queue, the message id
  std::map<std::string_view, std::optional<std::string_view>> headers = {};
};

// A table can use the metadata of a Kafka or queue message, such as `_timestamp`, as
// columns (ConnectorTable::metadata_columns). This class builds a batch with those columns.
class MessageMetadataColumns {
 public:
  // REQUIRES: !table.message.empty().
  explicit MessageMetadataColumns(const kernel::ConnectorTable& table);

  // Returns the columns of the batch. The column `_headers` has the message's headers as a JSON
  // string. Where the table has a BLOB, the batch has its escaped text.
  [[nodiscard]] const std::vector<kernel::ColumnSpec>& columns() const { return columns_; }
  // Returns a batch whose row i has the metadata of messages[numbers[i]]. The batch is valid until
  // the next call.
  [[nodiscard]] kernel::Batch batch(std::span<const MessageMetadata> messages,
                                    std::span<const size_t> line_indexes);

 private:
  void set(size_t column, size_t row, const MessageMetadata& message);

  const std::vector<kernel::ColumnSpec> columns_;
  std::string (*const escape_)(std::string_view);  // converts keys and header values to text
  kernel::TypedBatchBuilder rows_;
  std::deque<std::string> texts_;
};

struct SkippedLine {
  std::string location;  // FILE:LINE, TOPIC[PARTITION]:OFFSET or QUEUE:ID
  std::string line;
  std::string error;
};

// Decides for one partition whether times that are ahead of the clock are wrong, or are the way its
// producers tell the time, as with local time.
class FutureTimeFilter {
 public:
  // `saved_watermark` is that of the checkpoint from which the job resumes, if any.
  FutureTimeFilter(kernel::Time saved_watermark, kernel::Time now);
  // Returns the watermark that the row may have. Call it for each row that has one.
  [[nodiscard]] kernel::Time accept(kernel::Time watermark, kernel::Time now);

 private:
  // This many consecutive rows must be ahead. Two suffice if the saved watermark is ahead too.
  static constexpr size_t kConfirmingRows = 100;
  size_t rows_ahead_ = 0;
  kernel::Time previous_ = kernel::kBeginOfTime;
};

class RowDecoder {
 public:
  // The table's option `format` selects the parser. Columns that no query uses are
  // NULL. `header` is the header line of a CSV file, if it has one.
  [[nodiscard]] static Result<std::unique_ptr<RowDecoder>> make(
      kernel::Engine& engine, const kernel::ConnectorTable& table, std::string_view header,
      kernel::Time saved_watermark = kernel::kBeginOfTime);

  // Decodes the lines and calls `visit` with their rows. Error messages use `name` (the file, topic
  // or queue) and `first_line` (the number of the first line). If needs_metadata() is true, a
  // caller that reads a topic or queue must pass the metadata of each line in `messages`.
  [[nodiscard]] Status push(std::span<const std::string_view> lines, const std::string& name,
                            uint64_t first_line, const kernel::BatchVisitor& visit,
                            std::span<const MessageMetadata> messages = {});
  [[nodiscard]] bool needs_metadata() const { return metadata_columns_ || changelog_decoder_; }
  // True if an empty line is a row: in CSV with one column, that is how NULL is written.
  [[nodiscard]] bool reads_empty_lines() const {
    return is_verbatim() || (is_csv() && field_count_ == 1);
  }
  // True if each line is the value of the only column. A line whose data() is null is then NULL.
  [[nodiscard]] bool is_verbatim() const {
    return format_ == Format::kText || format_ == Format::kRaw;
  }
  [[nodiscard]] uint64_t skipped_lines() const { return skipped_; }
  // Returns the lines that were skipped since the last call.
  [[nodiscard]] std::vector<SkippedLine> take_skipped() {
    return std::exchange(pending_skipped_, {});
  }
  // Returns the columns that have not appeared in any line so far, and so may be misspelled.
  [[nodiscard]] std::vector<std::string> missing_columns() const;

 private:
  enum class Format : uint8_t { kJson, kCsv, kText, kRaw };
  struct Input {  // the arguments of push()
    std::span<const std::string_view> lines;
    const std::string& name;
    uint64_t first_line;
    const kernel::BatchVisitor& visit;
    std::span<const MessageMetadata> messages;
  };
  using Lines = std::span<const std::string_view>;
  using LineIndexes = std::span<const size_t>;  // for each text, the index of its input line

  RowDecoder() = default;
  [[nodiscard]] bool is_csv() const { return format_ == Format::kCsv; }
  [[nodiscard]] Status prepare_verbatim(kernel::Engine& engine,
                                        const kernel::ConnectorTable& table);
  [[nodiscard]] Status prepare_csv(kernel::Engine& engine, const kernel::ConnectorTable& table,
                                   const std::vector<bool>& used, std::string_view header);
  [[nodiscard]] Status prepare_json(kernel::Engine& engine, const kernel::ConnectorTable& table,
                                    const std::vector<bool>& used);
  [[nodiscard]] Status prepare_row_projection(kernel::Engine& engine,
                                              const kernel::ConnectorTable& table);
  [[nodiscard]] Status parse_lines(Lines lines);
  [[nodiscard]] Status parse_verbatim_lines(Lines lines);
  [[nodiscard]] Status parse_and_complete_lines(Lines lines);
  [[nodiscard]] Status push_changes(const Input& input);
  [[nodiscard]] Status push_texts(Lines texts, LineIndexes line_indexes, const Input& input);
  [[nodiscard]] Status push_line_by_line(Lines texts, LineIndexes line_indexes, const Input& input);
  // Converts the batch to table rows and passes them to `input.visit`. Sets `is_decoded` once
  // decoding has succeeded, so that the caller can tell parse errors from downstream errors.
  [[nodiscard]] Status convert(const kernel::FilterProjectChain& chain, kernel::Batch batch,
                               LineIndexes line_indexes, const Input& input, bool& is_decoded);
  [[nodiscard]] Status emit(kernel::Batch& rows, const Input& input);
  // Handles an unparsable line: skips it if on_error = 'skip', and fails otherwise.
  [[nodiscard]] Status skip_line_or_fail(const Input& input, size_t line, const Status& status);

  Format format_ = Format::kJson;
  bool skips_errors_ = false;  // skip unparsable lines instead of failing
  size_t field_count_ = 1;
  size_t watermark_column_ = 0;  // index of the watermark column
  // How far a watermark may be ahead of the clock; 0: no watermark.
  kernel::Time watermark_ahead_max_ = 0;
  bool has_option_ahead_ = false;  // all times within that limit count
  kernel::Time saved_watermark_ = kernel::kBeginOfTime;
  std::map<std::string, FutureTimeFilter> future_filters_;  // by Input::name

  // The fast JSON parser. It is null if a column has a type that this parser does not support.
  std::unique_ptr<JsonRowParser> fast_parser_;
  // Converts the output of fast_parser_ to the table's columns.
  kernel::FilterProjectChain fast_conversion_;
  std::unique_ptr<kernel::TextBatchBuilder> texts_;
  std::vector<std::string> unquoted_;  // storage for unescaped CSV fields
  kernel::FilterProjectChain chain_;   // converts the raw text in texts_ to the table's columns
  kernel::JsonShape shape_;            // the structure of a line; for CSV, one part for each field
  JsonFieldCompleter json_;
  std::vector<bool> is_column_seen_;  // for each of shape_.names: seen in some line
  // DuckDB's parser fails on a JSON line that lacks a field. If this flag is true, json_ first adds
  // the missing fields to each line. That extra pass is turned on once a batch has failed to
  // decode, or from the start if it must also check values for rounding (lossless_cast.h).
  bool completes_json_fields_ = false;
  std::vector<std::string> completed_lines_;  // the lines with missing fields added
  std::optional<ChangelogDecoder> changelog_decoder_;
  std::optional<MessageMetadataColumns> metadata_columns_;
  kernel::FilterProjectChain row_projection_;  // adds computed columns and the watermark
  // 0, 1, 2, ...: used as LineIndexes if texts map 1:1 to lines.
  std::vector<size_t> identity_line_indexes_;
  uint64_t skipped_ = 0;
  std::vector<SkippedLine> pending_skipped_;
};

}  // namespace quorate::stream
