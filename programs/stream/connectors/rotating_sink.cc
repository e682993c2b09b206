// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/rotating_sink.h"

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <random>

#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/system/files.h"

namespace quorate::stream {
namespace {

namespace fs = std::filesystem;

// A file is rotated early when it reaches this size. The limit is needed because the file is
// converted to its final format in memory, and the job is blocked meanwhile.
constexpr uint64_t kRotatedBytesMax = 64 << 20;
// Without checkpoints, rows are buffered up to this size before they are written.
constexpr size_t kBufferedRowBytesMax = 1 << 20;

Status file_error(const fs::path& path, const std::error_code& error) {
  if (error) {
    return Status(Code::kUnavailable, path.string() + ": " + error.message());
  }
  return Status::success();
}

// Any failure to write may be temporary, and must not count as an error in the job.
Status as_retryable(const Status& status) {
  return status.ok() ? status : Status(Code::kUnavailable, status.message());
}

Status sync_path(const fs::path& path) { return as_retryable(system::sync_path(path)); }

// Syncs a file or directory, and its ancestors up to `root`.
Status sync_with_ancestors(fs::path path, const fs::path& root) {
  for (; path != root && path.has_relative_path(); path = path.parent_path()) {
    RETURN_IF_ERROR(sync_path(path));
  }
  return sync_path(root);
}

Result<std::string> read_file(const fs::path& path) {
  std::error_code error;
  std::string bytes;
  const auto size = fs::file_size(path, error);
  RETURN_IF_ERROR(file_error(path, error));
  bytes.resize(size);
  if (!std::ifstream(path).read(bytes.data(), static_cast<std::streamsize>(size))) {
    return file_error(path, std::make_error_code(std::errc::io_error));
  }
  return bytes;
}

// Lists the files below the directory recursively. A missing directory counts as empty.
Result<std::vector<fs::path>> list_recursively(const fs::path& directory) {
  std::vector<fs::path> files;
  std::error_code error;
  if (fs::exists(directory, error)) {
    for (fs::recursive_directory_iterator entry(directory, error), end; !error && entry != end;
         entry.increment(error)) {
      if (entry->is_regular_file(error)) {
        files.push_back(entry->path());
      }
    }
  }
  RETURN_IF_ERROR(file_error(directory, error));
  return files;
}

// OpenFile: the output file that currently receives rows. A random `writer` ID and a sequence
// `number` identify it.
struct OpenFile {
  uint64_t writer_id = std::random_device()() * (uint64_t{1} << 32) + std::random_device()();
  uint64_t number = 1;
  Time opened_at = 0;  // wall clock time of the first row
  uint64_t bytes = 0;  // size of the hidden staging file that collects the rows

  [[nodiscard]] OpenFile next() const { return {.writer_id = writer_id, .number = number + 1}; }
};

struct OutputFileFormat {
  std::string format;
  bool has_partitions = false;
  kernel::RowFileSpec spec = {};  // how DuckDB writes the files; `path` is not set

  void write(Writer& writer) const {
    writer.bytes(format);
    writer.boolean(has_partitions);
    writer.bytes(spec.select);
    writer.bytes(spec.options);
    writer.varint(spec.names.size());
    for (const std::string& name : spec.names) {
      writer.bytes(name);
    }
  }
  [[nodiscard]] static OutputFileFormat read(Reader& reader) {
    OutputFileFormat file_format{std::string(reader.bytes()), reader.boolean()};
    file_format.spec.select = reader.bytes();
    file_format.spec.options = reader.bytes();
    for (size_t left = reader.count(1); left > 0; --left) {
      file_format.spec.names.emplace_back(reader.bytes());
    }
    return file_format;
  }
  // `spec.select` is the SELECT list that produces the file's columns. It contains each name and
  // type, so the comparison also detects a renamed column or a changed type.
  bool operator==(const OutputFileFormat& other) const {
    return spec.select == other.spec.select && spec.options == other.spec.options;
  }
};

// CheckpointedRows: what one checkpoint stores for this sink: the rows since the previous
// checkpoint, the file that they belong to, and whether they are the last rows of that file
// (`completes_file`).
struct CheckpointedRows {
  OpenFile file;  // the file as it was before these rows were added
  OutputFileFormat file_format;
  bool completes_file = false;
  std::string_view rows = {};

  [[nodiscard]] std::string bytes() const {
    std::string bytes;
    Writer writer(bytes);
    for (const uint64_t value :
         {file.writer_id, file.number, uint64_t(file.opened_at), file.bytes}) {
      writer.varint(value);
    }
    file_format.write(writer);
    writer.boolean(completes_file);
    writer.raw(rows);
    return bytes;
  }
  [[nodiscard]] static Result<CheckpointedRows> read(std::string_view bytes) {
    Reader reader(bytes);
    const CheckpointedRows checkpointed{
        {reader.varint(), reader.varint(), Time(reader.varint()), reader.varint()},
        OutputFileFormat::read(reader),
        reader.boolean(),
        reader.rest()};
    if (!reader.ok()) {
      return Status(Code::kCorrupted, "the saved state of a rotating file sink is damaged");
    }
    return checkpointed;
  }
  [[nodiscard]] OpenFile file_after() const {
    if (completes_file) {
      return file.next();
    }
    return OpenFile{file.writer_id, file.number, file.opened_at, file.bytes + rows.size()};
  }
};

class RotatingSink final : public Sink {
 public:
  RotatingSink(kernel::Engine& engine, const kernel::ConnectorTable& table, fs::path directory,
               OutputFileFormat file_format, std::unique_ptr<FileFence> fence)
      : engine_(engine),
        period_(table.rotation_period),
        directory_(std::move(directory)),
        file_format_(std::move(file_format)),
        fence_(std::move(fence)) {}

  Status push(size_t, Batch& batch) override {
    start_rotation_timer();
    return kernel::append_batch(batch, rows_);
  }

  Status flush() override {
    if (is_buffering_ || (rows_.size() < kBufferedRowBytesMax && !is_rotation_due())) {
      return Status::success();
    }
    return commit(seal_rows(is_rotation_due()));
  }
  // Writes any remaining rows and publishes the open file. In a job with checkpoints no rows
  // remain, because the final checkpoint has written them. A published file is marked as done, so
  // it is safe to call finish() again after a crash.
  Status finish() override { return commit(seal_rows(has_rows())); }

  void buffer_until_checkpoint() override { is_buffering_ = true; }
  size_t buffered_bytes() const override { return rows_.size(); }
  Result<std::string> seal() override { return seal_rows(is_rotation_due()); }

  Status append_sealed(std::string_view sealed) override {
    const auto checkpointed = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(checkpointed);
    start_rotation_timer();
    rows_ += checkpointed->rows;
    return Status::success();
  }

  Status resume(std::string_view sealed) override {
    const auto checkpointed = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(checkpointed);
    open_file_ = checkpointed->file_after();
    const auto last_done_file_number = last_done_number(open_file_);
    RETURN_IF_ERROR(last_done_file_number);
    // Start a new file under a new writer ID if the checkpoint's file cannot be continued:
    // - The file was published after the checkpoint, as when a job resumes from an old savepoint.
    // - The script's format or columns have changed. commit() then publishes the old file.
    if (*last_done_file_number >= open_file_.number || checkpointed->file_format != file_format_) {
      open_file_ = OpenFile();
    }
    return Status::success();
  }

  Status commit(std::string_view sealed) override {
    auto checkpointed = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(checkpointed);
    // If the script's format or columns have changed since these rows were checkpointed, complete
    // their file now. New rows cannot go into that file, because a file has only one layout.
    if (checkpointed->file_format != file_format_) {
      checkpointed->completes_file = checkpointed->file.bytes + checkpointed->rows.size() > 0;
    }
    const bool is_first = !std::exchange(has_committed_, true);
    if (checkpointed->rows.empty() && !checkpointed->completes_file && !is_first) {
      return Status::success();
    }
    if (fence_ != nullptr) {
      return fence_->write([&] { return put(*checkpointed); });
    }
    return put(*checkpointed);
  }

 private:
  [[nodiscard]] bool has_rows() const { return open_file_.bytes + rows_.size() > 0; }
  void start_rotation_timer() {
    if (!has_rows()) {
      open_file_.opened_at = clock_time();
    }
  }
  [[nodiscard]] bool is_rotation_due() const {
    return has_rows() && (clock_time() / period_ != open_file_.opened_at / period_ ||
                          open_file_.bytes + rows_.size() >= kRotatedBytesMax);
  }

  std::string seal_rows(bool completes_file) {
    const CheckpointedRows checkpointed{open_file_, file_format_, completes_file, rows_};
    std::string sealed = checkpointed.bytes();
    open_file_ = checkpointed.file_after();
    rows_.clear();
    return sealed;
  }

  [[nodiscard]] static std::string writer_id_of(const OpenFile& file) {
    return str_format("{:x}", file.writer_id);
  }
  [[nodiscard]] fs::path staging_path(const OpenFile& file, const std::string& suffix) const {
    return directory_ / ("." + writer_id_of(file) + "-" + std::to_string(file.number) + suffix);
  }
  [[nodiscard]] fs::path done_marker_path(const OpenFile& file) const {
    return directory_ / ("." + writer_id_of(file) + ".done");
  }

  Result<uint64_t> last_done_number(const OpenFile& file) const {
    std::error_code error;
    uint64_t number = 0;
    if (!fs::exists(done_marker_path(file), error)) {
      RETURN_IF_ERROR(file_error(done_marker_path(file), error));
      return number;
    }
    const auto text = read_file(done_marker_path(file));
    RETURN_IF_ERROR(text);
    if (!parse_whole_number(*text, number)) {
      return Status(Code::kCorrupted, done_marker_path(file).string() + " is damaged");
    }
    return number;
  }

  Status put(const CheckpointedRows& checkpointed) const {
    const OpenFile& file = checkpointed.file;
    const auto last_done_file_number = last_done_number(file);
    RETURN_IF_ERROR(last_done_file_number);
    if (*last_done_file_number < file.number) {
      if (file.bytes + checkpointed.rows.size() > 0) {
        RETURN_IF_ERROR(write_file_at(staging_path(file, ".rows"), file.bytes, checkpointed.rows));
      }
      if (!checkpointed.completes_file) {
        return Status::success();
      }
      RETURN_IF_ERROR(convert(file, checkpointed.file_format));
      RETURN_IF_ERROR(mark_done(file));
    }
    return publish(file, checkpointed.file_format.format);
  }

  Status write_file_at(const fs::path& path, uint64_t offset, std::string_view bytes) const {
    kernel::ConnectorTable file;
    file.options = {{"connector", "file"}, {"path", path}};
    const auto output = open_output(file, true);
    RETURN_IF_ERROR(output);
    RETURN_IF_ERROR(output->put(offset, bytes));
    if (offset != 0) {
      return Status::success();
    }
    return sync_path(directory_);
  }

  Status convert(const OpenFile& file, const OutputFileFormat& file_format) const {
    const fs::path converted_directory = staging_path(file, ".ready");
    std::error_code error;
    fs::remove_all(converted_directory, error);
    if (!error) {
      fs::create_directory(converted_directory, error);
    }
    RETURN_IF_ERROR(file_error(converted_directory, error));
    const auto rows = read_file(staging_path(file, ".rows"));
    RETURN_IF_ERROR(rows);
    kernel::RowFileSpec files = file_format.spec;
    files.path = file_format.has_partitions ? converted_directory : converted_directory / "data_0";
    RETURN_IF_ERROR(engine_.write_files(files, [&rows](const kernel::BatchVisitor& visit) {
      return kernel::for_each_batch(*rows, visit);
    }));
    const auto converted_files = list_recursively(converted_directory);
    RETURN_IF_ERROR(converted_files);
    for (const fs::path& path : *converted_files) {
      RETURN_IF_ERROR(sync_with_ancestors(path, directory_));
    }
    return Status::success();
  }

  Status mark_done(const OpenFile& file) const {
    const fs::path temp_path = done_marker_path(file).replace_extension(".next");
    RETURN_IF_ERROR(write_file_at(temp_path, 0, std::to_string(file.number)));
    RETURN_IF_ERROR(as_retryable(system::publish_file(temp_path, done_marker_path(file))));
    return sync_path(directory_);
  }

  Status publish(const OpenFile& file, const std::string& format) const {
    const fs::path converted_directory = staging_path(file, ".ready");
    const auto converted_files = list_recursively(converted_directory);
    RETURN_IF_ERROR(converted_files);
    std::error_code error;
    for (const fs::path& path : *converted_files) {
      const fs::path target =
          directory_ / path.lexically_relative(converted_directory)
                           .replace_filename(published_name(file, path.stem()) + "." + format);
      fs::create_directories(target.parent_path(), error);
      RETURN_IF_ERROR(file_error(target, error));
      RETURN_IF_ERROR(as_retryable(system::publish_file(path, target)));
      RETURN_IF_ERROR(sync_with_ancestors(target.parent_path(), directory_));
    }
    fs::remove_all(converted_directory, error);
    fs::remove(staging_path(file, ".rows"), error);  // a failure only leaves a hidden file behind
    return Status::success();
  }

  // Returns the name of a published file, such as 20260101T100000Z-WRITER-000001. DuckDB may split
  // a partition into several files, named data_0, data_1 and so on. `part` is that name, and is
  // appended to the result unless it is data_0.
  [[nodiscard]] std::string published_name(const OpenFile& file, const std::string& part) const {
    return str_format("{}-{}-{:06}{}", format_utc(file.opened_at / 1'000'000, "%Y%m%dT%H%M%SZ"),
                      writer_id_of(file), file.number, part == "data_0" ? "" : "-" + part);
  }

  kernel::Engine& engine_;
  const Time period_;
  const fs::path directory_;
  const OutputFileFormat file_format_;
  const std::unique_ptr<FileFence> fence_;  // null if only one attempt can run at a time
  OpenFile open_file_;
  std::string rows_;  // rows that seal() has not yet moved into a checkpoint
  bool is_buffering_ = false;
  // True once commit(), which writes a checkpoint's rows, has been called. Its first call runs
  // even without rows, to finish publishing a file if a crash has interrupted that.
  bool has_committed_ = false;
};

OutputFileFormat file_format_of(const kernel::ConnectorTable& table,
                                const std::vector<kernel::ColumnSpec>& columns) {
  const std::string format = option(table, "format").empty() ? "json" : option(table, "format");
  kernel::RowFileSpec files{.select = "", .options = "FORMAT " + format};
  for (const kernel::ColumnSpec& column : columns) {
    files.names.push_back(column.name);
    const std::string name = stream::sql_identifier(column.name);
    // Parquet has no 128-bit integers, and DuckDB would round them to DOUBLE.
    std::string type;
    if (format == "parquet") {
      type = replace_types(column.type,
                           {{"HUGEINT", "DECIMAL(38, 0)"}, {"UHUGEINT", "DECIMAL(38, 0)"}});
    } else {
      type = column.type;
    }
    if (!files.select.empty()) {
      files.select += ", ";
    }
    files.select +=
        str_format("{} AS {}", format == "json" ? json_value(column) : name + "::" + type, name);
  }
  if (format == "csv") {
    files.options += option(table, "header") == "false" ? ", HEADER false" : ", HEADER true";
  }
  if (const auto keys = partition_columns(table); keys.ok() && !keys->empty()) {
    // Partitioned files are first written to a hidden directory. Give them the extension "part"
    // there, so that a consumer's pattern such as **/*.parquet does not match unfinished files.
    files.options += ", FILE_EXTENSION 'part', WRITE_PARTITION_COLUMNS true";
    files.options += str_format(", PARTITION_BY ({})", *keys);
  }
  return {format, !option(table, "partition_by").empty(), files};
}

}  // namespace

Result<std::unique_ptr<Sink>> open_rotating_sink(kernel::Engine& engine,
                                                 const kernel::ConnectorTable& table,
                                                 const std::vector<kernel::ColumnSpec>& columns,
                                                 const std::optional<JobAttempt>& attempt) {
  std::error_code error;
  fs::path directory = option(table, "path");
  fs::create_directories(directory, error);
  if (!error) {
    directory = fs::canonical(directory, error);
  }
  RETURN_IF_ERROR(file_error(option(table, "path"), error));
  std::unique_ptr<FileFence> fence;
  if (attempt.has_value()) {
    auto claimed_fence = FileFence::claim(directory / ("." + percent_encode(table.name)), *attempt);
    RETURN_IF_ERROR(claimed_fence);
    fence = std::move(*claimed_fence);
  }
  return std::unique_ptr<Sink>(std::make_unique<RotatingSink>(
      engine, table, std::move(directory), file_format_of(table, columns), std::move(fence)));
}

}  // namespace quorate::stream
