// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/sink.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <set>
#include <thread>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/system/descriptor.h"

namespace quorate::stream {
namespace {

// The timeout for locking an owner file (see FileFence). The lock is held only during a write, but
// its holder may be suspended indefinitely. After the timeout, the job fails and is restarted.
constexpr auto kOwnerFileLockTimeout = std::chrono::seconds(10);
constexpr auto kLockPause = std::chrono::milliseconds(5);

// A handle to an open and locked owner file. An owner file records which process may
// write to a sink's output (see FileFence).
class OwnerLockFile {
 public:
  explicit OwnerLockFile(int descriptor) : descriptor_(descriptor) {}
  ~OwnerLockFile() { ::close(descriptor_); }  // closing also releases the lock
  OwnerLockFile(const OwnerLockFile&) = delete;
  OwnerLockFile& operator=(const OwnerLockFile&) = delete;

  [[nodiscard]] std::string read() const {
    std::array<char, 4096> text;
    const ssize_t size = ::pread(descriptor_, text.data(), text.size(), 0);
    return std::string(text.data(), static_cast<size_t>(size < 0 ? 0 : size));
  }
  [[nodiscard]] bool write(const std::string& name) const {
    return ::ftruncate(descriptor_, 0) == 0 &&
           ::pwrite(descriptor_, name.data(), name.size(), 0) == static_cast<ssize_t>(name.size());
  }

 private:
  const int descriptor_;
};

Status owner_error(const std::string& path) {
  return Status(Code::kUnavailable, path + ": " + std::strerror(errno));
}

Result<std::unique_ptr<OwnerLockFile>> lock_owner_file(const std::string& path, int flags) {
  const int descriptor = ::open(path.c_str(), O_RDWR | O_CLOEXEC | flags, 0666);
  if (descriptor < 0) {
    return owner_error(path);
  }
  auto file = std::make_unique<OwnerLockFile>(descriptor);
  const auto deadline = std::chrono::steady_clock::now() + kOwnerFileLockTimeout;
  while (::flock(descriptor, LOCK_EX | LOCK_NB) != 0) {
    if (errno != EWOULDBLOCK && errno != EINTR) {
      return owner_error(path);
    }
    if (std::chrono::steady_clock::now() > deadline) {
      return Status(Code::kUnavailable,
                    path +
                        " is locked by an earlier attempt of the job that does not respond. "
                        "Resume or kill that process");
    }
    std::this_thread::sleep_for(kLockPause);
  }
  return file;
}

}  // namespace

Result<std::unique_ptr<FileFence>> FileFence::claim(const std::string& path,
                                                    const JobAttempt& attempt) {
  const std::string owner_path = path + ".owner";
  const auto file = lock_owner_file(owner_path, O_CREAT);
  RETURN_IF_ERROR(file);
  // While holding the lock, check that the job is still assigned to this process. Otherwise a stale
  // process could take the file back from the one that has replaced it.
  RETURN_IF_ERROR(attempt.check_lease());
  if (!(*file)->write(attempt.name)) {
    return owner_error(owner_path);
  }
  return std::unique_ptr<FileFence>(new FileFence(owner_path, attempt));
}

Status FileFence::write(const std::function<Status()>& function) const {
  const auto file = lock_owner_file(path_, 0);
  RETURN_IF_ERROR(file);
  const std::string owner_name = (*file)->read();
  if (owner_name == attempt_.name) {
    return function();
  }
  RETURN_IF_ERROR(attempt_.check_lease());
  return Status(Code::kPreconditionFailed,
                str_format("{}: another job writes to the same file: {}", path_, owner_name));
}

namespace {

constexpr size_t kFlushThresholdBytes = 64 << 10;

Status write_all(int descriptor, const std::string& name, std::string_view text) {
  if (!system::write_all(descriptor, text)) {
    return system::errno_status(name);
  }
  return Status::success();
}

Status truncate_at(int descriptor, const std::string& name, uint64_t position) {
  if (::ftruncate(descriptor, static_cast<off_t>(position)) != 0) {
    return system::errno_status(name);
  }
  return Status::success();
}

Status write_at(int descriptor, const std::string& name, uint64_t position, std::string_view text) {
  struct stat file_stat = {};
  if (::fstat(descriptor, &file_stat) == 0 && static_cast<uint64_t>(file_stat.st_size) < position) {
    return Status(
        Code::kPreconditionFailed,
        str_format("{} has lost rows that were written before the checkpoint: it has {} bytes "
                   "instead of {}. Restore the file, or start the job without its state",
                   name, file_stat.st_size, position));
  }
  RETURN_IF_ERROR(truncate_at(descriptor, name, position));
  if (::lseek(descriptor, static_cast<off_t>(position), SEEK_SET) < 0) {
    return system::errno_status(name);
  }
  return write_all(descriptor, name, text);
}

// Makes the column names unique, as JSON objects require. For example, a second column named
// "total" becomes "total_1".
std::vector<kernel::ColumnSpec> with_unique_names(std::vector<kernel::ColumnSpec> columns) {
  std::set<std::string> names;
  for (kernel::ColumnSpec& column : columns) {
    const std::string name = column.name;
    for (int i = 1; !names.insert(column.name).second; ++i) {
      column.name = name + "_" + std::to_string(i);
    }
  }
  return columns;
}

std::string sql_text(const kernel::ColumnSpec& column) {
  return stream::sql_identifier(column.name) + "::VARCHAR";
}

// Returns a SQL query that formats each row as a line of CSV.
std::string csv_query(const std::vector<kernel::ColumnSpec>& columns) {
  std::string list;
  for (const kernel::ColumnSpec& column : columns) {
    const std::string text = sql_text(column);
    if (!list.empty()) {
      list += " || ',' || ";
    }
    list += str_format(
        "{}, '[\",\\r\\n]') OR {} = '' THEN '\"' || replace({}, '\"', '\"\"') || '\"' ELSE {} END, "
        "'')",
        "coalesce(CASE WHEN regexp_matches(" + text, text, text, text);
  }
  return str_format("SELECT {} FROM edge", list);
}

std::string csv_header(const std::vector<kernel::ColumnSpec>& columns) {
  std::string line;
  for (const kernel::ColumnSpec& column : columns) {
    const bool needs_no_quotes = column.name.find_first_of("\",\r\n") == std::string::npos;
    // CSV and SQL quote a name in the same way.
    if (!line.empty()) {
      line += ",";
    }
    line += needs_no_quotes ? column.name : stream::sql_identifier(column.name);
  }
  return line + "\n";
}

// Returns a cheap SQL condition that is true if the column's value may contain NaN or Infinity.
// Returns "" if the column's type cannot hold such numbers.
std::string non_finite_condition(const kernel::ColumnSpec& column) {
  const std::string name = stream::sql_identifier(column.name);
  if (column.type == "DOUBLE" || column.type == "FLOAT") {
    return str_format("NOT isfinite({})", name);
  }
  const bool may_hold_floats = has_type(column.type, "DOUBLE") || has_type(column.type, "FLOAT") ||
                               has_type(column.type, "JSON") || has_type(column.type, "VARIANT");
  if (!may_hold_floats) {
    return "";
  }
  return "regexp_matches(" + name + "::VARCHAR, '(?i)inf|nan')";
}

// Returns SQL that converts the value to valid JSON. DuckDB writes NaN and Infinity without quotes,
// which JSON does not allow. For rows that meet the SQL `condition`, the quotes are added:
// 1. A regular expression puts the marker chr(1) on both sides of each NaN and Infinity. It also
//    matches whole JSON strings, to protect their contents. That leaves two markers after a string.
// 2. Pairs of adjacent markers are removed.
// 3. The remaining markers become quotes.
std::string valid_json(const std::string& value, const std::string& condition) {
  const std::string text = "to_json(" + value + ")::VARCHAR";
  const std::string marked = "regexp_replace(" + text +
                             R"sql(, '("(?:[^"\\]|\\.)*")|((?i)-?(?:nan|inf(?:inity)?))', )sql"
                             R"sql('\1' || chr(1) || '\2' || chr(1), 'g'))sql";
  if (condition.empty()) {
    return text;
  }
  return str_format(
      "CASE WHEN {} THEN replace(replace({}, chr(1) || chr(1), ''), chr(1), '\"') ELSE {} END",
      condition, marked, text);
}

std::string line_query(const std::vector<kernel::ColumnSpec>& columns, LineFormat format) {
  switch (format) {
    case LineFormat::kJson: return str_format("SELECT {} FROM edge", json_expression(columns));
    case LineFormat::kCsv:
    case LineFormat::kCsvWithHeader: return csv_query(columns);
    case LineFormat::kVerbatim:
    case LineFormat::kFramed: break;
  }
  ASSERT(columns.size() == 1, "check_use() and prepare_updates() refuse other columns");
  return str_format(
      "SELECT coalesce({}, error('NULL cannot be written as text or raw bytes')) FROM edge",
      stream::sql_identifier(columns.front().name));
}

class LineSink final : public Sink {
 public:
  LineSink(kernel::FilterProjectChain encoder, LineFormat format, std::string header,
           OutputCallbacks output)
      : encoder_(std::move(encoder)),
        format_(format),
        output_(std::move(output)),
        text_(std::move(header)),
        position_(output_.start_position.value_or(0)) {}

  Status push(size_t, Batch& batch) override {
    RETURN_IF_ERROR(encoder_.push(batch, [this](Batch& lines) {
      bool has_line_break = false;
      lines.for_each_text(0, [&](std::string_view line) {
        if (format_ == LineFormat::kFramed) {
          return Writer(text_).bytes(line);
        }
        has_line_break |= format_ == LineFormat::kVerbatim && line.contains('\n');
        text_ += line;
        text_ += '\n';
      });
      if (has_line_break) {
        return Status(Code::kInvalidArgument,
                      "a value contains a line break, so it cannot be written as one line");
      }
      return Status::success();
    }));
    if (text_.size() < kFlushThresholdBytes) {
      return Status::success();
    }
    return flush();
  }

  Status flush() override {
    if (text_.empty() || is_buffering_) {
      return Status::success();
    }
    const Status status = output_.write(text_);
    text_.clear();
    return status;
  }

  void buffer_until_checkpoint() override { is_buffering_ = true; }
  size_t buffered_bytes() const override { return text_.size(); }

  // Removes the buffered text and returns it for a checkpoint. The result consists of the text's
  // position in the output (a varint), followed by the text.
  Result<std::string> seal() override {
    std::string sealed;
    Writer writer(sealed);
    writer.varint(position_);
    writer.raw(text_);
    position_ += positions_in(text_);
    text_.clear();
    return sealed;
  }

  Status reserve(std::string_view sealed) override {
    Reader reader(sealed);
    const uint64_t position = reader.varint();
    if (!output_.reserve) {
      return Status::success();
    }
    return output_.reserve(position, reader.rest());
  }

  Status commit(std::string_view sealed) override {
    Reader reader(sealed);
    const uint64_t position = reader.varint();
    const std::string_view text = reader.rest();
    ASSERT(position <= position_ || output_.start_position,
           "rows are sealed before they are committed");
    if (output_.put) {
      return output_.put(position, text);
    }
    if (!text.empty()) {
      return output_.write(text);
    }
    return Status::success();
  }

  Result<bool> can_deduplicate(std::string_view sealed, kernel::Time age) override {
    Reader reader(sealed);
    (void)reader.varint();
    return reader.remaining() == 0 || age < output_.dedup_retention;
  }

  Status append_sealed(std::string_view sealed) override {
    Reader reader(sealed);
    (void)reader.varint();
    text_ += reader.rest();
    return Status::success();
  }

  Status resume(std::string_view sealed) override {
    Reader reader(sealed);
    const uint64_t position = reader.varint();
    position_ = output_.start_position.value_or(position + positions_in(reader.rest()));
    text_.clear();
    return Status::success();
  }

 private:
  [[nodiscard]] uint64_t positions_in(std::string_view text) const {
    if (output_.count_positions) {
      return output_.count_positions(text);
    }
    return text.size();
  }

  const kernel::FilterProjectChain encoder_;
  const LineFormat format_;
  const OutputCallbacks output_;
  std::string text_;
  bool is_buffering_ = false;
  uint64_t position_;  // position of text_ in the output
};

}  // namespace

Status commit_restored_rows(Sink& sink, std::string_view sealed, kernel::Time age,
                            std::string_view if_unconfirmed) {
  const auto is_safe = sink.can_deduplicate(sealed, age);
  RETURN_IF_ERROR(is_safe);
  if (*is_safe || if_unconfirmed == "write") {
    return sink.commit(sealed);
  }
  if (if_unconfirmed != "skip") {
    return Status(Code::kPreconditionFailed,
                  "the checkpoint is so old that the job cannot tell whether its last rows were "
                  "written. Add the option if_unconfirmed = 'write', which may repeat these "
                  "rows, or if_unconfirmed = 'skip', which may lose them");
  }
  return Status::success();
}

std::string json_value(const kernel::ColumnSpec& column) {
  const std::string value = stream::sql_identifier(column.name) + "::" + column.type;
  const std::string condition = non_finite_condition(column);
  if (condition.empty()) {
    return value;
  }
  return "(" + valid_json(value, condition) + ")::JSON";
}

std::string json_expression(const std::vector<kernel::ColumnSpec>& columns) {
  std::string list;
  std::string conditions;
  const auto object = [&](const std::string& extra_fields) {
    return valid_json("struct_pack(" + list + extra_fields + ")", conditions);
  };
  for (const kernel::ColumnSpec& column : columns) {
    const std::string name = stream::sql_identifier(column.name);
    if (column.is_retraction_flag) {
      return str_format("CASE WHEN {} THEN {} ELSE {} END", name,
                        object(str_format(", {} := true", name)), object(""));
    }
    if (!list.empty()) {
      list += ", ";
    }
    list += name + " := " + name;
    if (const std::string condition = non_finite_condition(column); !condition.empty()) {
      if (!conditions.empty()) {
        conditions += " OR ";
      }
      conditions += condition;
    }
  }
  return object("");
}

std::string field_text(const kernel::ColumnSpec& column) {
  const bool is_nested = column.type.ends_with(']') || column.type.starts_with("STRUCT") ||
                         column.type.starts_with("MAP");
  if (column.is_retraction_flag) {
    return str_format("CASE WHEN {} THEN 'true' END", stream::sql_identifier(column.name));
  }
  if (is_nested) {
    return "(" + valid_json(stream::sql_identifier(column.name), non_finite_condition(column)) +
           ")";
  }
  return sql_text(column);
}

SortedSetExpressions sorted_set_expressions(const kernel::ConnectorTable& table) {
  const auto option_sql = [&table](std::string_view name, const std::string& fallback) {
    return "(" + (option(table, name).empty() ? fallback : option(table, name)) + ")";
  };
  const std::string& member = table.key.empty() ? table.columns.front().name : table.key.front();
  return {option_sql("key", sql_literal(table.name)) + "::VARCHAR",
          option_sql("member", stream::sql_identifier(member)) + "::VARCHAR",
          option_sql("score", stream::sql_identifier(table.columns.back().name))};
}

std::string key_expression(const kernel::ConnectorTable& table) {
  if (option(table, "connector") == "sorted_set") {
    const SortedSetExpressions set = sorted_set_expressions(table);
    return "to_json([" + set.key + ", " + set.member + "])";
  }
  if (std::string key = option(table, "key"); !key.empty()) {
    return key;
  }
  const bool has_table_prefix = has_keyed_rows(table);
  // A key of several columns is written as a JSON object, so that a source can split it again.
  if (!has_table_prefix && table.key.size() > 1) {
    std::vector<kernel::ColumnSpec> columns = table.columns;
    std::erase_if(columns, [&table](const kernel::ColumnSpec& column) {
      return std::ranges::count(table.key, column.name) == 0;
    });
    return json_expression(columns);
  }
  std::string key = has_table_prefix ? sql_literal(table.name) : "";
  for (const std::string& column :
       has_table_prefix&& table.key.empty() ? std::vector{table.columns.front().name} : table.key) {
    if (!key.empty()) {
      key += " || ':' || ";
    }
    key += stream::sql_identifier(column) + "::VARCHAR";
  }
  return key;
}

std::string value_expression(const kernel::ConnectorTable& table,
                             std::vector<kernel::ColumnSpec> columns) {
  const bool may_delete = columns.back().is_retraction_flag && !key_expression(table).empty();
  columns.resize(columns.size() - (may_delete ? 1 : 0));
  std::string value = option(table, "value");
  if (value.empty()) {
    value = has_verbatim_format(table) ? stream::sql_identifier(columns.front().name)
                                       : json_expression(columns);
  }
  if (may_delete) {
    return str_format("CASE WHEN NOT {} THEN {} END", kernel::kDeletedColumn, value);
  }
  return value;
}

LineFormat line_format_of(const kernel::ConnectorTable& table, bool allows_header) {
  if (has_verbatim_format(table)) {
    return LineFormat::kVerbatim;
  }
  if (option(table, "format") != "csv") {
    return LineFormat::kJson;
  }
  const bool has_header = allows_header && option(table, "header") != "false";
  return has_header ? LineFormat::kCsvWithHeader : LineFormat::kCsv;
}

Result<std::unique_ptr<Sink>> make_line_sink(kernel::Engine& engine,
                                             const std::vector<kernel::ColumnSpec>& columns,
                                             LineFormat format, OutputCallbacks output) {
  const std::vector<kernel::ColumnSpec> unique_columns = with_unique_names(columns);
  auto encoder = engine.compile(unique_columns, line_query(unique_columns, format));
  RETURN_IF_ERROR(encoder);
  return std::unique_ptr<Sink>(std::make_unique<LineSink>(
      std::move(*encoder), format,
      format == LineFormat::kCsvWithHeader ? csv_header(unique_columns) : "", std::move(output)));
}

Result<std::unique_ptr<Sink>> make_field_sink(kernel::Engine& engine,
                                              const std::vector<kernel::ColumnSpec>& columns,
                                              OutputCallbacks output) {
  std::string pairs;
  for (const kernel::ColumnSpec& column : columns) {
    const std::string text = field_text(column);
    pairs += str_format("{}{} IS NOT NULL THEN [{}, {}] END",
                        pairs.empty() ? "CASE WHEN " : ", CASE WHEN ", text,
                        sql_literal(column.name), text);
  }
  auto encoder = engine.compile(
      columns,
      str_format("SELECT CASE WHEN len(words) = 0 THEN error('all columns of a row are NULL, but "
                 "an entry of a stream needs a field') ELSE to_json(words)::VARCHAR END FROM "
                 "(SELECT flatten([{}]) AS words FROM edge)",
                 pairs));
  RETURN_IF_ERROR(encoder);
  return std::unique_ptr<Sink>(
      std::make_unique<LineSink>(std::move(*encoder), LineFormat::kJson, "", std::move(output)));
}

WriteTextCallback standard_output() {
  return [](std::string_view text) { return write_all(STDOUT_FILENO, "standard output", text); };
}

Result<OutputCallbacks> open_output(const kernel::ConnectorTable& table, bool is_resumed,
                                    const std::optional<JobAttempt>& attempt) {
  const std::string connector = option(table, "connector");
  if (connector == "stdout") {
    return OutputCallbacks{standard_output()};
  }
  const std::string path = option(table, "path");
  const int descriptor = ::open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0666);
  if (descriptor < 0) {
    return system::errno_status(path);
  }
  const std::shared_ptr<void> file(nullptr, [descriptor](void*) { ::close(descriptor); });
  OutputCallbacks output{[file, descriptor, path](std::string_view text) {
    return write_all(descriptor, path, text);
  }};
  struct stat file_stat = {};
  if (::fstat(descriptor, &file_stat) != 0 || !S_ISREG(file_stat.st_mode)) {
    return output;
  }
  std::shared_ptr<const FileFence> fence;  // null if only one attempt can run at a time
  if (attempt.has_value()) {
    auto claimed_fence = FileFence::claim(path, *attempt);
    RETURN_IF_ERROR(claimed_fence);
    fence = std::move(*claimed_fence);
  }
  const auto write = [fence](const std::function<Status()>& function) {
    return fence == nullptr ? function() : fence->write(function);
  };
  if (!is_resumed) {
    RETURN_IF_ERROR(write([&] { return truncate_at(descriptor, path, 0); }));
  }
  output.put = [file, descriptor, path, write](uint64_t position, std::string_view text) {
    RETURN_IF_ERROR(write([&] { return write_at(descriptor, path, position, text); }));
    // After a crash, only the text in the newest checkpoint can be written again. So this text must
    // be durable before the next checkpoint.
    if (::fdatasync(descriptor) != 0) {
      return system::errno_status(path);
    }
    return Status::success();
  };
  return output;
}

}  // namespace quorate::stream
