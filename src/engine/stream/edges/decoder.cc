// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/edges/decoder.h"

#include <algorithm>
#include <chrono>
#include <iterator>
#include <utility>

#include "base/text.h"
#include "engine/stream/edges/csv.h"
#include "engine/stream/edges/names.h"
#include "engine/stream/edges/table_query.h"

namespace quorate::stream {
namespace {

using kernel::Column;
using kernel::Table;

// {"name":"TYPE"}, as json_transform wants it.
std::string structure(const std::vector<const Column*>& columns) {
  std::string text;
  for (const Column* column : columns) {
    text += (text.empty() ? "{" : ",") + json_text(column->name) + ":" + json_text(column->type);
  }
  return literal(text.empty() ? "{}" : text + "}");
}

std::string json_query(const Table& table, const std::vector<bool>& used) {
  const std::vector<Column> columns = read_columns(table);
  std::vector<const Column*> wanted;
  std::vector<std::string> values;
  for (size_t i = 0; i < columns.size(); ++i) {
    const Column& column = columns[i];
    values.push_back(used[i] ? "(j)." + stream::quoted(column.name) : "");
    if (used[i]) {
      wanted.push_back(&column);
    }
  }
  return table_query(
      table, values,
      "(SELECT json_transform_strict(line, " + structure(wanted) + ") AS j FROM edge)");
}

// The columns that queries use are there already.
std::string plain_json(const Table& table, const std::vector<Column>& columns) {
  std::vector<std::string> values;
  for (const Column& column : table.columns) {
    const bool is_used = std::any_of(columns.begin(), columns.end(), [&column](const Column& one) {
      return one.name == column.name;
    });
    values.push_back(is_used ? stream::quoted(column.name) : "");
  }
  return table_query(table, values, "edge");
}

// A day is more than any time zone is away from another. So a stream whose clock is set to local
// time goes on as it is.
constexpr kernel::Time kAhead = 24 * 3'600 * kernel::Time{1'000'000};

constexpr const char* kTimeHint =
    ". If times are numbers, such as milliseconds since 1970, set the option timestamps = 'ms'";

// The text is to blame, and not a lack of memory, say.
bool is_unreadable(const Status& status) { return status.code() == Code::kInvalidArgument; }

}  // namespace

Result<std::unique_ptr<Decoder>> Decoder::make(kernel::Engine& engine, const Table& table,
                                               std::string_view header) {
  std::unique_ptr<Decoder> decoder(new Decoder());
  const std::vector<bool> used = wanted_columns(engine, table);
  const auto skip = table.options.find("on_error");
  decoder->skip_ = skip != table.options.end() && skip->second == "skip";
  const auto format = table.options.find("format");
  decoder->csv_ = format != table.options.end() && format->second == "csv";
  std::vector<Column> input = {{"line", "VARCHAR"}};
  std::string query;
  if (decoder->csv_) {
    const auto fields = csv_columns(table, header);
    RETURN_IF_ERROR(fields);
    input.clear();
    for (size_t i = 0; i < fields->count; ++i) {
      input.push_back({"f" + std::to_string(i), "VARCHAR"});
    }
    std::vector<std::string> values(table.columns.size());
    for (size_t i = 0; i < values.size(); ++i) {
      if (used[i]) {
        values[i] = "f" + std::to_string(fields->of_column[i]);
      }
    }
    query = table_query(table, values, "edge");
  } else {
    const std::vector<Column> columns = read_columns(table);
    std::vector<Column> wanted;
    std::copy_if(columns.begin(), columns.end(), std::back_inserter(wanted),
                 [&](const Column& column) { return used[&column - columns.data()]; });
    if ((decoder->plain_rows_ = JsonRows::make(wanted)) != nullptr) {
      auto plain = engine.compile(wanted, plain_json(table, wanted));
      RETURN_IF_ERROR(plain);
      decoder->plain_ = std::move(*plain);
    }
    query = json_query(table, used);
    decoder->found_.resize(wanted.size());
    decoder->shape_.kind = kernel::Shape::Kind::kObject;
    for (size_t i = 0; i < columns.size(); ++i) {
      if (used[i]) {
        decoder->shape_.names.push_back(columns[i].name);
        decoder->shape_.parts.push_back(table.shapes[i]);
      }
    }
  }
  decoder->fields_ = input.size();
  decoder->watermark_ = table.columns.size();
  if (!table.event_time.empty()) {
    decoder->ahead_ = table.ahead == 0 ? kAhead : table.ahead;
  }
  decoder->texts_ = std::make_unique<kernel::TextRows>(input.size());
  auto chain = engine.compile(input, query);
  RETURN_IF_ERROR(chain);
  decoder->chain_ = std::move(*chain);
  return decoder;
}

Status Decoder::fill(std::span<const std::string_view> lines) {
  if (has_gaps_) {
    fill_complete(lines);
    return Status::success();
  }
  if (!csv_) {
    for (size_t row = 0; row < lines.size(); ++row) {
      texts_->set(0, row, lines[row]);
    }
    return Status::success();
  }
  unquoted_.clear();
  unquoted_.reserve(lines.size() * fields_);  // texts must not move
  for (size_t row = 0; row < lines.size(); ++row) {
    if (!is_utf8(lines[row])) {
      return Status(Code::kInvalidArgument, "the line is not UTF-8");
    }
    RETURN_IF_ERROR(split_csv(lines[row], fields_, unquoted_, [&](size_t field, auto text) {
      if (text.data() == nullptr) {
        texts_->set_null(field, row);
      } else {
        texts_->set(field, row, text);
      }
    }));
  }
  return Status::success();
}

void Decoder::fill_complete(std::span<const std::string_view> lines) {
  completed_.resize(std::max(completed_.size(), lines.size()));
  for (size_t row = 0; row < lines.size(); ++row) {
    const bool is_complete = json_.complete(lines[row], shape_, completed_[row]);
    for (size_t i = 0; is_complete && i < found_.size(); ++i) {
      found_[i] = found_[i] || json_.has_field(i);
    }
    texts_->set(0, row, is_complete ? completed_[row] : lines[row]);
  }
}

Status Decoder::push(std::span<const std::string_view> lines, const std::string& name,
                     uint64_t first, const kernel::Visit& visit) {
  // Nothing is handed on unless all lines could be read, so that they can be tried again.
  Status status;
  const auto is_done = [&](const kernel::Chain& chain, kernel::Batch batch) {
    bool read = false;
    status = chain.push(batch, [&](kernel::Batch& rows) {
      read = true;
      return give(rows, visit);
    });
    return read || !is_unreadable(status);
  };
  if (plain_rows_ != nullptr && plain_rows_->read(lines) &&
      is_done(plain_, plain_rows_->batch(lines.size()))) {
    plain_rows_->note_found(found_);
    return status;
  }
  if (fill(lines).ok() && is_done(chain_, texts_->batch(lines.size()))) {
    if (!has_gaps_) {
      found_.assign(found_.size(), true);
    }
    return status;
  }
  if (!csv_ && !std::exchange(has_gaps_, true)) {
    return push(lines, name, first, visit);
  }
  return push_each(lines, name, first, visit);
}

std::vector<std::string> Decoder::missing_columns() const {
  std::vector<std::string> missing;
  for (size_t i = 0; i < found_.size(); ++i) {
    if (!found_[i]) {
      missing.push_back(shape_.names[i]);
    }
  }
  return missing;
}

Status Decoder::give(kernel::Batch& rows, const kernel::Visit& visit) const {
  if (ahead_ == 0) {
    return visit(rows);
  }
  const kernel::Time now = std::chrono::duration_cast<std::chrono::microseconds>(
                               std::chrono::system_clock::now().time_since_epoch())
                               .count();
  return kernel::without_times_after(now + std::min(ahead_, kernel::kEndOfTime - now), rows,
                                     watermark_, visit);
}

Status Decoder::push_each(std::span<const std::string_view> lines, const std::string& name,
                          uint64_t first, const kernel::Visit& visit) {
  for (size_t row = 0; row < lines.size(); ++row) {
    bool read = false;
    Status status = fill(lines.subspan(row, 1));
    if (status.ok()) {
      kernel::Batch text = texts_->batch(1);
      status = chain_.push(text, [&](kernel::Batch& rows) {
        read = true;
        return give(rows, visit);
      });
    }
    if (status.ok()) {
      continue;
    }
    if (read || !is_unreadable(status)) {
      return status;
    }
    if (!skip_) {
      const bool is_time = status.message().ends_with("to TIMESTAMP");
      return Status(Code::kInvalidArgument, name + ":" + std::to_string(first + row) + ": " +
                                                status.message() + (is_time ? kTimeHint : "") +
                                                "\n  " + std::string(lines[row].substr(0, 200)));
    }
    ++skipped_;
  }
  return Status::success();
}

}  // namespace quorate::stream
