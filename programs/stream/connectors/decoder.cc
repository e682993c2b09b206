// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/decoder.h"

#include <algorithm>
#include <numeric>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/csv.h"
#include "programs/stream/connectors/lossless_cast.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {
namespace {

std::vector<kernel::ColumnSpec> with_text_columns(std::vector<kernel::ColumnSpec> columns) {
  for (kernel::ColumnSpec& column : columns) {
    if (column.name == "_headers" || column.name == "_key") {
      column.type = "VARCHAR";
    }
  }
  return columns;
}

std::vector<kernel::TypedBatchBuilder::Type> value_types(
    const std::vector<kernel::ColumnSpec>& columns) {
  std::vector<kernel::TypedBatchBuilder::Type> types;
  for (const kernel::ColumnSpec& column : columns) {
    types.push_back(*kernel::TypedBatchBuilder::type_of(column.type));
  }
  return types;
}

std::string headers_of(const MessageMetadata& message, std::string (*escape)(std::string_view)) {
  std::string text = "{";
  for (const auto& [name, value] : message.headers) {
    if (text.size() != 1) {
      text += ",";
    }
    text +=
        json_string(escape_if_binary(name)) + ":" + (value ? json_string(escape(*value)) : "null");
  }
  return text + "}";
}

}  // namespace

MessageMetadataColumns::MessageMetadataColumns(const kernel::ConnectorTable& table)
    : columns_(with_text_columns(table.metadata_columns)),
      escape_(option(table, "format") == "raw" ? escape_as_blob : escape_if_binary),
      rows_(value_types(columns_)) {}

kernel::Batch MessageMetadataColumns::batch(std::span<const MessageMetadata> messages,
                                            std::span<const size_t> line_indexes) {
  rows_.clear();
  texts_.clear();
  for (size_t column = 0; column < columns_.size(); ++column) {
    for (size_t row = 0; row < line_indexes.size(); ++row) {
      set(column, row, messages[line_indexes[row]]);
    }
  }
  return rows_.batch(line_indexes.size());
}

void MessageMetadataColumns::set(size_t column, size_t row, const MessageMetadata& message) {
  const std::string_view name = columns_[column].name;
  if ((name == "_key" && !message.key) || (name == "_timestamp" && !message.time)) {
    rows_.set_null(column, row);
  } else if (name == "_key" || name == "_headers") {
    texts_.push_back(name == "_key" ? escape_(*message.key) : headers_of(message, escape_));
    rows_.set_text(column, row, texts_.back());
  } else {
    if (name == "_timestamp") {
      static_cast<int64_t*>(rows_.values(column))[row] = *message.time;
    } else if (name == "_partition") {
      static_cast<int64_t*>(rows_.values(column))[row] = message.partition;
    } else {
      static_cast<int64_t*>(rows_.values(column))[row] = message.offset;
    }
  }
}

namespace {

using kernel::ColumnSpec;
using kernel::ConnectorTable;

// Returns the structure argument of json_transform: {"name":"TYPE"}.
std::string json_structure(const std::vector<const ColumnSpec*>& columns) {
  std::string text;
  for (const ColumnSpec* column : columns) {
    text +=
        (text.empty() ? "{" : ",") + json_string(column->name) + ":" + json_string(column->type);
  }
  return sql_literal(text.empty() ? "{}" : text + "}");
}

std::string json_query(const ConnectorTable& table, const std::vector<bool>& used) {
  const std::vector<ColumnSpec> columns = input_columns(table);
  std::vector<const ColumnSpec*> used_columns;
  std::vector<std::string> values;
  for (size_t i = 0; i < columns.size(); ++i) {
    const ColumnSpec& column = columns[i];
    values.push_back(used[i] ? "(j)." + stream::sql_identifier(column.name) : "");
    if (used[i]) {
      used_columns.push_back(&column);
    }
  }
  return conversion_query(table, values,
                          str_format("(SELECT json_transform_strict(line, {}) AS j FROM edge)",
                                     json_structure(used_columns)));
}

// Returns the query that converts the output of the fast parser (JsonRowParser) to the table's
// columns. `columns` are the columns that the parser has read; all others become NULL.
std::string fast_json_query(const ConnectorTable& table, const std::vector<ColumnSpec>& columns) {
  std::vector<std::string> values;
  for (const ColumnSpec& column : table.columns) {
    const bool is_used = std::ranges::any_of(
        columns, [&column](const ColumnSpec& candidate) { return candidate.name == column.name; });
    values.push_back(is_used ? stream::sql_identifier(column.name) : "");
  }
  return conversion_query(table, values, "edge");
}

// A row from the far future would advance the watermark and make all other rows late. So a row's
// watermark is ignored if it is more than this far ahead of the wall clock (the default of the
// option `ahead`). A day covers any UTC offset, so timestamps in local time still work.
constexpr kernel::Time kDefaultWatermarkAheadMax = 24 * 3'600 * kernel::Time{1'000'000};

// Clocks that are set correctly differ by less than this.
constexpr kernel::Time kClockSkewMax = 1'000'000;

constexpr const char* kTimeHint =
    ". If times are numbers, such as milliseconds since 1970, set the option timestamps = 'ms'";

// Returns true if the input text caused the error, as opposed to, for example, a lack of memory.
bool is_parse_error(const Status& status) { return status.code() == Code::kInvalidArgument; }

// Returns true if the line is the JSON value null. It needs its own check, because DuckDB's JSON
// functions reject every other value that is not an object, but accept null.
bool is_json_null(std::string_view line) {
  return line.substr(std::min(line.find_first_not_of(" \t\r\n"), line.size())).starts_with("null");
}

// Returns the first index at or after `at` where a new input line begins. origins[i] is the input
// line of JSON object i. A line that updates a row's key yields two objects, a deletion and an
// insertion, which must be accepted or skipped together.
size_t next_line_at(std::span<const size_t> line_indexes, size_t at) {
  while (at < line_indexes.size() && line_indexes[at] == line_indexes[at - 1]) {
    ++at;
  }
  return std::min(at, line_indexes.size());
}

}  // namespace

FutureTimeFilter::FutureTimeFilter(kernel::Time saved_watermark, kernel::Time now) {
  if (saved_watermark > now + kClockSkewMax) {
    rows_ahead_ = kConfirmingRows - 2;
  }
}

kernel::Time FutureTimeFilter::accept(kernel::Time watermark, kernel::Time now) {
  const kernel::Time previous = std::exchange(previous_, watermark);
  if (watermark <= now + kClockSkewMax) {
    rows_ahead_ = 0;
    return watermark;
  }
  if (++rows_ahead_ < kConfirmingRows) {
    return kernel::kBeginOfTime;
  }
  return std::min(watermark, previous);  // the clock cannot vouch for it, so the next row must
}

Result<std::unique_ptr<RowDecoder>> RowDecoder::make(kernel::Engine& engine,
                                                     const ConnectorTable& table,
                                                     std::string_view header,
                                                     kernel::Time saved_watermark) {
  std::unique_ptr<RowDecoder> decoder(new RowDecoder());
  const std::vector<bool> used = required_columns(engine, table);
  decoder->skips_errors_ = option(table, "on_error") == "skip";
  decoder->saved_watermark_ = saved_watermark;
  if (has_verbatim_format(table)) {
    RETURN_IF_ERROR(decoder->prepare_verbatim(engine, without_computed(table)));
  } else if (option(table, "format") == "csv") {
    RETURN_IF_ERROR(decoder->prepare_csv(engine, without_computed(table), used, header));
  } else {
    RETURN_IF_ERROR(decoder->prepare_json(engine, without_computed(table), used));
  }
  RETURN_IF_ERROR(decoder->prepare_row_projection(engine, table));
  decoder->texts_ = std::make_unique<kernel::TextBatchBuilder>(decoder->field_count_);
  decoder->identity_line_indexes_.resize(kernel::kBatchRowsMax);
  std::iota(decoder->identity_line_indexes_.begin(), decoder->identity_line_indexes_.end(), 0);
  return decoder;
}

Status RowDecoder::prepare_verbatim(kernel::Engine& engine, const ConnectorTable& table) {
  format_ = option(table, "format") == "raw" ? Format::kRaw : Format::kText;
  // encode() only changes the type, so it also accepts bytes that are not UTF-8.
  const std::string value = format_ == Format::kRaw ? "encode(line)" : "line";
  auto chain = engine.compile({{"line", "VARCHAR"}}, conversion_query(table, {value}, "edge"));
  RETURN_IF_ERROR(chain);
  chain_ = std::move(*chain);
  return Status::success();
}

Status RowDecoder::prepare_csv(kernel::Engine& engine, const ConnectorTable& table,
                               const std::vector<bool>& used, std::string_view header) {
  format_ = Format::kCsv;
  const auto fields = csv_columns(table, header);
  RETURN_IF_ERROR(fields);
  field_count_ = fields->count;
  std::vector<ColumnSpec> input;
  for (size_t i = 0; i < field_count_; ++i) {
    input.push_back({"f" + std::to_string(i), "VARCHAR"});
  }
  std::vector<std::string> values;
  shape_.children.resize(field_count_);
  for (size_t i = 0; i < used.size(); ++i) {
    values.push_back(used[i] ? input[fields->field_of_column[i]].name : "");
    shape_.children[fields->field_of_column[i]] =
        used[i] ? table.json_shapes[i] : kernel::JsonShape();
  }
  auto chain = engine.compile(input, conversion_query(table, values, "edge"));
  RETURN_IF_ERROR(chain);
  chain_ = std::move(*chain);
  return Status::success();
}

Status RowDecoder::prepare_json(kernel::Engine& engine, const ConnectorTable& table,
                                const std::vector<bool>& used) {
  // Rows from the fast parser (JsonRowParser) need no time zone conversion: it accepts only UTC
  // times.
  ConnectorTable in_utc = table;
  if (timestamp_format(table) == "zoned") {
    in_utc.options["timestamps"] = "text";
  }
  const std::vector<ColumnSpec> columns = input_columns(in_utc);
  std::vector<ColumnSpec> used_columns;
  shape_.kind = kernel::JsonShape::Kind::kObject;
  for (size_t i = 0; i < columns.size(); ++i) {
    if (used[i]) {
      used_columns.push_back(columns[i]);
      shape_.names.push_back(columns[i].name);
      shape_.children.push_back(table.json_shapes[i]);
    }
  }
  is_column_seen_.resize(used_columns.size());
  completes_json_fields_ = needs_lossless_cast_check(shape_);
  if ((fast_parser_ = JsonRowParser::make(used_columns)) != nullptr) {
    auto conversion = engine.compile(used_columns, fast_json_query(in_utc, used_columns));
    RETURN_IF_ERROR(conversion);
    fast_conversion_ = std::move(*conversion);
  }
  auto chain = engine.compile({{"line", "VARCHAR"}}, json_query(table, used));
  RETURN_IF_ERROR(chain);
  chain_ = std::move(*chain);
  return Status::success();
}

Status RowDecoder::prepare_row_projection(kernel::Engine& engine, const ConnectorTable& table) {
  watermark_column_ = table.columns.size();
  if (!table.event_time.empty()) {
    watermark_ahead_max_ =
        table.future_skew_max == 0 ? kDefaultWatermarkAheadMax : table.future_skew_max;
    has_option_ahead_ = table.future_skew_max != 0;
  }
  if (table.is_changelog) {
    changelog_decoder_.emplace(table,
                               !engine.used_columns(kernel::versions_table(table.name)).empty());
  }
  std::vector<ColumnSpec> input = without_computed(table).columns;
  std::string from = "edge";
  if (!table.metadata_columns.empty()) {
    for (const ColumnSpec& column : metadata_columns_.emplace(table).columns()) {
      input.push_back(column);
    }
    for (const ColumnSpec& column : table.metadata_columns) {
      const std::string text =
          column.name == "_headers" ? "_headers::JSON::MAP(VARCHAR, VARCHAR)" : column.name;
      from = str_format("(SELECT * REPLACE ({}::{} AS {}) FROM {})", text, column.type, column.name,
                        from);
    }
  }
  auto rows = engine.compile(input, table_query(table, from));
  RETURN_IF_ERROR(rows);
  row_projection_ = std::move(*rows);
  return Status::success();
}

Status RowDecoder::parse_lines(Lines lines) {
  if (is_verbatim()) {
    return parse_verbatim_lines(lines);
  }
  if (!is_csv() && std::ranges::any_of(lines, is_json_null)) {
    return Status(Code::kInvalidArgument, "the line is not a JSON object");
  }
  if (completes_json_fields_) {
    return parse_and_complete_lines(lines);
  }
  if (!is_csv()) {
    for (size_t row = 0; row < lines.size(); ++row) {
      texts_->set(0, row, lines[row]);
    }
    return Status::success();
  }
  unquoted_.clear();
  // texts_ holds views into these strings, so the vector must not reallocate while it is filled.
  unquoted_.reserve(lines.size() * field_count_);
  for (size_t row = 0; row < lines.size(); ++row) {
    if (!is_utf8(lines[row])) {
      return Status(Code::kInvalidArgument, "the line is not UTF-8");
    }
    Status type_error;
    RETURN_IF_ERROR(split_csv(lines[row], field_count_, unquoted_, [&](size_t field, auto text) {
      if (text.data() == nullptr) {
        texts_->set_null(field, row);
      } else {
        texts_->set(field, row, text);
        if (type_error.ok()) {
          type_error = check_lossless_cast(text, shape_.children[field]);
        }
      }
    }));
    RETURN_IF_ERROR(type_error);
  }
  return Status::success();
}

Status RowDecoder::parse_verbatim_lines(Lines lines) {
  for (size_t row = 0; row < lines.size(); ++row) {
    if (lines[row].data() == nullptr) {
      texts_->set_null(0, row);
    } else if (format_ == Format::kRaw || is_utf8(lines[row])) {
      texts_->set(0, row, lines[row]);
    } else {
      return Status(Code::kInvalidArgument, "the line is not UTF-8; use format = 'raw'");
    }
  }
  return Status::success();
}

Status RowDecoder::parse_and_complete_lines(Lines lines) {
  completed_lines_.resize(std::max(completed_lines_.size(), lines.size()));
  for (size_t row = 0; row < lines.size(); ++row) {
    const bool is_complete = json_.complete(lines[row], shape_, completed_lines_[row]);
    RETURN_IF_ERROR(json_.type_error());
    for (size_t i = 0; is_complete && i < is_column_seen_.size(); ++i) {
      is_column_seen_[i] = is_column_seen_[i] || json_.has_field(i);
    }
    texts_->set(0, row, is_complete ? completed_lines_[row] : lines[row]);
  }
  return Status::success();
}

Status RowDecoder::push(Lines lines, const std::string& name, uint64_t first_line,
                        const kernel::BatchVisitor& visit,
                        std::span<const MessageMetadata> messages) {
  const Input input{lines, name, first_line, visit, messages};
  if (changelog_decoder_) {
    return push_changes(input);
  }
  return push_texts(lines, LineIndexes(identity_line_indexes_).first(lines.size()), input);
}

Status RowDecoder::push_changes(const Input& input) {
  std::vector<std::string> objects;
  std::vector<size_t> line_indexes;
  for (size_t line = 0; line < input.lines.size(); ++line) {
    const auto key = input.messages.empty() ? "" : input.messages[line].key.value_or("");
    if (const Status status = changelog_decoder_->add(key, input.lines[line], objects);
        !status.ok()) {
      RETURN_IF_ERROR(skip_line_or_fail(input, line, status));
    }
    line_indexes.resize(objects.size(), line);
  }
  const std::vector<std::string_view> texts(objects.begin(), objects.end());
  for (size_t begin = 0, count = 0; begin < texts.size(); begin += count) {
    count = next_line_at(line_indexes, begin + kernel::kBatchRowsMax - 1) - begin;
    RETURN_IF_ERROR(push_texts(Lines(texts).subspan(begin, count),
                               LineIndexes(line_indexes).subspan(begin, count), input));
  }
  return Status::success();
}

Status RowDecoder::push_texts(Lines texts, LineIndexes line_indexes, const Input& input) {
  // Try the parsers from the fastest to the most tolerant: first JsonRowParser, then DuckDB's JSON
  // functions, then the same functions after adding missing fields. As a last resort, parse one
  // line at a time to find the bad one. A parser that fails emits no rows, so the next can start
  // over.
  Status status;
  const auto try_convert = [&](const kernel::FilterProjectChain& chain, kernel::Batch batch) {
    bool is_decoded = false;
    status = convert(chain, batch, line_indexes, input, is_decoded);
    return is_decoded || !is_parse_error(status);
  };
  if (fast_parser_ != nullptr && fast_parser_->read(texts) &&
      try_convert(fast_conversion_, fast_parser_->batch(texts.size()))) {
    fast_parser_->mark_found_columns(is_column_seen_);
    return status;
  }
  if (parse_lines(texts).ok() && try_convert(chain_, texts_->batch(texts.size()))) {
    if (!completes_json_fields_) {
      is_column_seen_.assign(is_column_seen_.size(), true);
    }
    return status;
  }
  if (format_ == Format::kJson && !std::exchange(completes_json_fields_, true)) {
    return push_texts(texts, line_indexes, input);
  }
  return push_line_by_line(texts, line_indexes, input);
}

Status RowDecoder::convert(const kernel::FilterProjectChain& chain, kernel::Batch batch,
                           LineIndexes line_indexes, const Input& input, bool& is_decoded) {
  const auto make_rows = [&](kernel::Batch& columns) {
    return row_projection_.push(columns, [&](kernel::Batch& rows) {
      is_decoded = true;
      return emit(rows, input);
    });
  };
  return chain.push(batch, [&](kernel::Batch& columns) {
    if (!metadata_columns_) {
      return make_rows(columns);
    }
    Status status;
    kernel::concat_columns(columns, metadata_columns_->batch(input.messages, line_indexes),
                           [&](kernel::Batch& combined) { status = make_rows(combined); });
    return status;
  });
}

std::vector<std::string> RowDecoder::missing_columns() const {
  std::vector<std::string> missing;
  for (size_t i = 0; i < is_column_seen_.size(); ++i) {
    if (!is_column_seen_[i]) {
      missing.push_back(shape_.names[i]);
    }
  }
  return missing;
}

Status RowDecoder::emit(kernel::Batch& rows, const Input& input) {
  if (watermark_ahead_max_ == 0) {
    return input.visit(rows);
  }
  const kernel::Time now = clock_time();
  const kernel::Time limit = now + std::min(watermark_ahead_max_, kernel::kEndOfTime - now);
  FutureTimeFilter& filter =
      future_filters_.try_emplace(input.name, saved_watermark_, now).first->second;
  std::vector<kernel::Time> times = rows.times(watermark_column_);
  bool has_changed = false;
  for (kernel::Time& time : times) {
    const kernel::Time original = time;
    if (time > limit) {
      time = kernel::kBeginOfTime;
    } else if (!has_option_ahead_ && time != kernel::kBeginOfTime) {
      time = filter.accept(time, now);
    }
    has_changed |= time != original;
  }
  if (!has_changed) {
    return input.visit(rows);
  }
  return kernel::with_times(times, rows, watermark_column_, input.visit);
}

Status RowDecoder::push_line_by_line(Lines texts, LineIndexes line_indexes, const Input& input) {
  for (size_t row = 0, count = 0; row < texts.size(); row += count) {
    count = next_line_at(line_indexes, row + 1) - row;
    bool is_decoded = false;
    Status status = parse_lines(texts.subspan(row, count));
    if (status.ok()) {
      status = convert(chain_, texts_->batch(count), line_indexes.subspan(row, count), input,
                       is_decoded);
    }
    if (is_decoded || !is_parse_error(status)) {
      RETURN_IF_ERROR(status);
    } else {
      RETURN_IF_ERROR(skip_line_or_fail(input, line_indexes[row], status));
    }
  }
  return Status::success();
}

Status RowDecoder::skip_line_or_fail(const Input& input, size_t line, const Status& status) {
  const uint64_t number = input.messages.empty()
                              ? input.first_line + line
                              : static_cast<uint64_t>(input.messages[line].offset);
  const std::string location = input.name + ":" + std::to_string(number);
  if (!skips_errors_) {
    const bool is_timestamp_error = status.message().ends_with("to TIMESTAMP") ||
                                    status.message().ends_with("to TIMESTAMP WITH TIME ZONE");
    return Status(Code::kInvalidArgument,
                  str_format("{}{}\n  {}", escape_if_binary(location + ": " + status.message()),
                             is_timestamp_error ? kTimeHint : "",
                             truncated(escape_if_binary(input.lines[line]))));
  }
  ++skipped_;
  pending_skipped_.push_back({escape_if_binary(location), escape_if_binary(input.lines[line]),
                              escape_if_binary(status.message())});
  return Status::success();
}

}  // namespace quorate::stream
