// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/rotating_sink.h"

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <iomanip>
#include <random>
#include <sstream>

#include "base/codec.h"
#include "base/text.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

namespace fs = std::filesystem;

// A file is rotated early when it reaches this size. The limit is needed because the file is
// converted to its final format in memory, and the job is blocked meanwhile.
constexpr uint64_t kRotatedBytesMax = 64 << 20;
// Without checkpoints, rows are buffered up to this size before they are written.
constexpr size_t kStagedBytes = 1 << 20;

Status file_error(const fs::path& path, const std::error_code& error) {
  if (error) {
    return Status(Code::kUnavailable, path.string() + ": " + error.message());
  }
  return Status::success();
}

// Syncs a file or a directory.
Status sync_path(const fs::path& path) {
  const int descriptor = ::open(path.c_str(), O_RDONLY | O_CLOEXEC);
  const int error = descriptor < 0 || ::fsync(descriptor) != 0 ? errno : 0;
  if (descriptor >= 0) {
    ::close(descriptor);
  }
  return file_error(path, {error, std::generic_category()});
}

// Syncs a file or directory, and its ancestors up to `top`.
Status sync_up(fs::path path, const fs::path& top) {
  for (; path != top && path.has_relative_path(); path = path.parent_path()) {
    RETURN_IF_ERROR(sync_path(path));
  }
  return sync_path(top);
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
Result<std::vector<fs::path>> files_below(const fs::path& directory) {
  std::vector<fs::path> files;
  std::error_code error;
  if (fs::exists(directory, error)) {
    for (fs::recursive_directory_iterator each(directory, error), end; !error && each != end;
         each.increment(error)) {
      if (each->is_regular_file(error)) {
        files.push_back(each->path());
      }
    }
  }
  RETURN_IF_ERROR(file_error(directory, error));
  return files;
}

// OpenFile: the output file that currently receives rows. A random `writer` ID and a sequence
// `number` identify it.
struct OpenFile {
  uint64_t writer = std::random_device()() * (uint64_t{1} << 32) + std::random_device()();
  uint64_t number = 1;
  Time begun = 0;      // wall clock time of the first row
  uint64_t bytes = 0;  // size of the hidden staging file that collects the rows

  [[nodiscard]] OpenFile next() const { return {.writer = writer, .number = number + 1}; }
};

struct OutputFileFormat {
  std::string format;
  bool has_partitions = false;
  kernel::RowFileSpec files = {};  // how DuckDB writes the files; `path` is not set

  void write(Writer& writer) const {
    writer.bytes(format);
    writer.boolean(has_partitions);
    writer.bytes(files.select);
    writer.bytes(files.options);
    writer.varint(files.names.size());
    for (const std::string& name : files.names) {
      writer.bytes(name);
    }
  }
  [[nodiscard]] static OutputFileFormat read(Reader& reader) {
    OutputFileFormat layout{std::string(reader.bytes()), reader.boolean()};
    layout.files.select = reader.bytes();
    layout.files.options = reader.bytes();
    for (size_t left = reader.count(1); left > 0; --left) {
      layout.files.names.emplace_back(reader.bytes());
    }
    return layout;
  }
  // `files.select` is the SELECT list that produces the file's columns. It contains each name and
  // type, so the comparison also detects a renamed column or a changed type.
  bool operator==(const OutputFileFormat& other) const {
    return files.select == other.files.select && files.options == other.files.options;
  }
};

// CheckpointedRows: what one checkpoint stores for this sink: the rows since the previous
// checkpoint, the file that they belong to, and whether they are the last rows of that file
// (`completes`).
struct CheckpointedRows {
  OpenFile file;  // the file as it was before these rows were added
  OutputFileFormat layout;
  bool completes = false;
  std::string_view rows = {};

  [[nodiscard]] std::string bytes() const {
    std::string bytes;
    Writer writer(bytes);
    for (const uint64_t value : {file.writer, file.number, uint64_t(file.begun), file.bytes}) {
      writer.varint(value);
    }
    layout.write(writer);
    writer.boolean(completes);
    writer.raw(rows);
    return bytes;
  }
  [[nodiscard]] static Result<CheckpointedRows> read(std::string_view bytes) {
    Reader reader(bytes);
    const CheckpointedRows portion{
        {reader.varint(), reader.varint(), Time(reader.varint()), reader.varint()},
        OutputFileFormat::read(reader),
        reader.boolean(),
        reader.rest()};
    if (!reader.ok()) {
      return Status(Code::kCorrupted, "the saved state of a rotating file sink is damaged");
    }
    return portion;
  }
  [[nodiscard]] OpenFile file_after() const {
    if (completes) {
      return file.next();
    }
    return OpenFile{file.writer, file.number, file.begun, file.bytes + rows.size()};
  }
};

class RotatingSink final : public Sink {
 public:
  RotatingSink(kernel::Engine& engine, const kernel::ConnectorTable& table, fs::path directory,
               OutputFileFormat layout, std::unique_ptr<FileFence> guard)
      : engine_(engine),
        period_(table.rotate),
        directory_(std::move(directory)),
        layout_(std::move(layout)),
        guard_(std::move(guard)) {}

  Status push(size_t, Batch& batch) override {
    note_rows();
    return kernel::append_batch(batch, rows_);
  }

  Status flush() override {
    if (is_held_ || (rows_.size() < kStagedBytes && !is_due())) {
      return Status::success();
    }
    return put_out(seal_portion(is_due()));
  }
  // Writes any remaining rows and publishes the open file. In a job with checkpoints no rows
  // remain, because the final checkpoint has written them. A published file is marked as done, so
  // it is safe to call finish() again after a crash.
  Status finish() override { return put_out(seal_portion(has_rows())); }

  void hold() override { is_held_ = true; }
  size_t held_bytes() const override { return rows_.size(); }
  Result<std::string> seal() override { return seal_portion(is_due()); }

  Status absorb(std::string_view sealed) override {
    const auto portion = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(portion);
    note_rows();
    rows_ += portion->rows;
    return Status::success();
  }

  Status resume(std::string_view sealed) override {
    const auto portion = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(portion);
    open_ = portion->file_after();
    const auto done = last_done(open_);
    RETURN_IF_ERROR(done);
    // Start a new file under a new writer ID if the checkpoint's file cannot be continued:
    // - The file was published after the checkpoint, as when a job resumes from an old savepoint.
    // - The script's format or columns have changed. put_out() then publishes the old file.
    if (*done >= open_.number || portion->layout != layout_) {
      open_ = OpenFile();
    }
    return Status::success();
  }

  Status put_out(std::string_view sealed) override {
    auto portion = CheckpointedRows::read(sealed);
    RETURN_IF_ERROR(portion);
    // If the script's format or columns have changed since these rows were checkpointed, complete
    // their file now. New rows cannot go into that file, because a file has only one layout.
    if (portion->layout != layout_) {
      portion->completes = portion->file.bytes + portion->rows.size() > 0;
    }
    const bool is_first = !std::exchange(has_put_, true);
    if (portion->rows.empty() && !portion->completes && !is_first) {
      return Status::success();
    }
    if (guard_ != nullptr) {
      return guard_->write([&] { return put(*portion); });
    }
    return put(*portion);
  }

 private:
  [[nodiscard]] bool has_rows() const { return open_.bytes + rows_.size() > 0; }
  void note_rows() {
    if (!has_rows()) {
      open_.begun = clock_time();
    }
  }
  [[nodiscard]] bool is_due() const {
    return has_rows() && (clock_time() / period_ != open_.begun / period_ ||
                          open_.bytes + rows_.size() >= kRotatedBytesMax);
  }

  std::string seal_portion(bool completes) {
    const CheckpointedRows portion{open_, layout_, completes, rows_};
    std::string sealed = portion.bytes();
    open_ = portion.file_after();
    rows_.clear();
    return sealed;
  }

  [[nodiscard]] static std::string writer_of(const OpenFile& file) {
    return (std::ostringstream() << std::hex << file.writer).str();
  }
  [[nodiscard]] fs::path hidden(const OpenFile& file, const std::string& end) const {
    return directory_ / ("." + writer_of(file) + "-" + std::to_string(file.number) + end);
  }
  [[nodiscard]] fs::path mark_of(const OpenFile& file) const {
    return directory_ / ("." + writer_of(file) + ".done");
  }

  Result<uint64_t> last_done(const OpenFile& file) const {
    std::error_code error;
    uint64_t number = 0;
    if (!fs::exists(mark_of(file), error)) {
      RETURN_IF_ERROR(file_error(mark_of(file), error));
      return number;
    }
    const auto text = read_file(mark_of(file));
    RETURN_IF_ERROR(text);
    if (!read_whole(*text, number)) {
      return Status(Code::kCorrupted, mark_of(file).string() + " is damaged");
    }
    return number;
  }

  Status put(const CheckpointedRows& portion) const {
    const OpenFile& file = portion.file;
    const auto done = last_done(file);
    RETURN_IF_ERROR(done);
    if (*done < file.number) {
      if (file.bytes + portion.rows.size() > 0) {
        RETURN_IF_ERROR(put_file(hidden(file, ".rows"), file.bytes, portion.rows));
      }
      if (!portion.completes) {
        return Status::success();
      }
      RETURN_IF_ERROR(convert(file, portion.layout));
      RETURN_IF_ERROR(mark_done(file));
    }
    return reveal(file, portion.layout.format);
  }

  Status put_file(const fs::path& path, uint64_t place, std::string_view bytes) const {
    kernel::ConnectorTable file;
    file.options = {{"connector", "file"}, {"path", path}};
    const auto output = open_output(file, true);
    RETURN_IF_ERROR(output);
    RETURN_IF_ERROR(output->put(place, bytes));
    if (place != 0) {
      return Status::success();
    }
    return sync_path(directory_);
  }

  Status convert(const OpenFile& file, const OutputFileFormat& layout) const {
    const fs::path ready = hidden(file, ".ready");
    std::error_code error;
    fs::remove_all(ready, error);
    if (!error) {
      fs::create_directory(ready, error);
    }
    RETURN_IF_ERROR(file_error(ready, error));
    const auto rows = read_file(hidden(file, ".rows"));
    RETURN_IF_ERROR(rows);
    kernel::RowFileSpec files = layout.files;
    files.path = layout.has_partitions ? ready : ready / "data_0";
    RETURN_IF_ERROR(engine_.write_files(files, [&rows](const kernel::BatchVisitor& visit) {
      return kernel::each_batch(*rows, visit);
    }));
    const auto made = files_below(ready);
    RETURN_IF_ERROR(made);
    for (const fs::path& path : *made) {
      RETURN_IF_ERROR(sync_up(path, directory_));
    }
    return Status::success();
  }

  Status mark_done(const OpenFile& file) const {
    const fs::path next = mark_of(file).replace_extension(".next");
    RETURN_IF_ERROR(put_file(next, 0, std::to_string(file.number)));
    std::error_code error;
    fs::rename(next, mark_of(file), error);
    RETURN_IF_ERROR(file_error(next, error));
    return sync_path(directory_);
  }

  Status reveal(const OpenFile& file, const std::string& format) const {
    const fs::path ready = hidden(file, ".ready");
    const auto made = files_below(ready);
    RETURN_IF_ERROR(made);
    std::error_code error;
    for (const fs::path& path : *made) {
      const fs::path target = directory_ / path.lexically_relative(ready).replace_filename(
                                               name_of(file, path.stem()) + "." + format);
      fs::create_directories(target.parent_path(), error);
      if (!error) {
        fs::rename(path, target, error);
      }
      RETURN_IF_ERROR(file_error(target, error));
      RETURN_IF_ERROR(sync_up(target.parent_path(), directory_));
    }
    fs::remove_all(ready, error);
    fs::remove(hidden(file, ".rows"), error);  // a failure only leaves a hidden file behind
    return Status::success();
  }

  // Returns the name of a published file, such as 20260101T100000Z-WRITER-000001. DuckDB may split
  // a partition into several files, named data_0, data_1 and so on. `part` is that name, and is
  // appended to the result unless it is data_0.
  [[nodiscard]] std::string name_of(const OpenFile& file, const std::string& part) const {
    const std::time_t seconds = file.begun / 1'000'000;
    std::tm time = {};
    ::gmtime_r(&seconds, &time);
    std::ostringstream name;
    name << std::put_time(&time, "%Y%m%dT%H%M%SZ-") << writer_of(file) << '-' << std::setfill('0')
         << std::setw(6) << file.number << (part == "data_0" ? "" : "-" + part);
    return name.str();
  }

  kernel::Engine& engine_;
  const Time period_;
  const fs::path directory_;
  const OutputFileFormat layout_;
  const std::unique_ptr<FileFence> guard_;  // null if only one attempt can run at a time
  OpenFile open_;
  std::string rows_;  // rows that seal() has not yet moved into a checkpoint
  bool is_held_ = false;
  // True once put_out(), which writes a checkpoint's rows, has been called. Its first call runs
  // even without rows, to finish publishing a file if a crash has interrupted that.
  bool has_put_ = false;
};

OutputFileFormat layout_of(const kernel::ConnectorTable& table,
                           const std::vector<kernel::ColumnSpec>& columns) {
  const std::string format = option(table, "format").empty() ? "json" : option(table, "format");
  kernel::RowFileSpec files{.select = "", .options = "FORMAT " + format};
  for (const kernel::ColumnSpec& column : columns) {
    files.names.push_back(column.name);
    const std::string name = stream::quoted(column.name);
    // Parquet has no 128-bit integers, and DuckDB would round them to DOUBLE.
    std::string type;
    if (format == "parquet") {
      type =
          with_types(column.type, {{"HUGEINT", "DECIMAL(38, 0)"}, {"UHUGEINT", "DECIMAL(38, 0)"}});
    } else {
      type = column.type;
    }
    if (!files.select.empty()) {
      files.select += ", ";
    }
    files.select += (format == "json" ? json_value(column) : name + "::" + type) + " AS " + name;
  }
  if (format == "csv") {
    files.options += option(table, "header") == "false" ? ", HEADER false" : ", HEADER true";
  }
  if (const auto keys = partition_columns(table); keys.ok() && !keys->empty()) {
    // Partitioned files are first written to a hidden directory. Give them the extension "part"
    // there, so that a consumer's pattern such as **/*.parquet does not match unfinished files.
    files.options += ", FILE_EXTENSION 'part', WRITE_PARTITION_COLUMNS true";
    files.options += ", PARTITION_BY (" + *keys + ")";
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
  std::unique_ptr<FileFence> guard;
  if (attempt.has_value()) {
    auto claimed = FileFence::claim(directory / ("." + percent_encode(table.name)), *attempt);
    RETURN_IF_ERROR(claimed);
    guard = std::move(*claimed);
  }
  return std::unique_ptr<Sink>(std::make_unique<RotatingSink>(
      engine, table, std::move(directory), layout_of(table, columns), std::move(guard)));
}

}  // namespace quorate::stream
