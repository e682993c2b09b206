// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/source.h"

#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/status.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/csv.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/generator.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {

// Reads the lines of a file or of standard input, as many at a time as are available.
class LineReader {
 public:
  // Takes ownership of the descriptor. `name` is used in error messages. Unless `is_binary` is
  // set, carriage returns at the ends of lines are removed, and so is a byte order mark.
  LineReader(int descriptor, std::string name, bool is_binary);
  ~LineReader();
  LineReader(const LineReader&) = delete;
  LineReader& operator=(const LineReader&) = delete;

  // Waits for a line, and returns up to `max` available lines. An empty result means end of input.
  // The lines are valid until the next call.
  [[nodiscard]] Result<std::vector<std::string_view>> read(size_t max);
  // True if read() would not wait.
  [[nodiscard]] bool is_ready() const { return wait({}); }
  // Like is_ready(), but waits up to `timeout` for input.
  [[nodiscard]] bool wait(std::chrono::milliseconds timeout) const {
    return is_at_eof_ || buffer_.find('\n', begin_) != std::string::npos || is_readable(timeout);
  }
  [[nodiscard]] const std::string& name() const { return name_; }

  // Returns the file offset of the next line. Fails for a pipe, which cannot be replayed.
  [[nodiscard]] Result<uint64_t> position() const;
  // Returns the checksum of all bytes before position(). It is used to detect a replaced file.
  [[nodiscard]] uint32_t checksum() const;
  // Reads the file's first `position` bytes and returns their checksum. Fails if it has fewer.
  [[nodiscard]] Result<uint32_t> checksum_at(uint64_t position) const;
  [[nodiscard]] Status seek(uint64_t position, uint32_t checksum);

 private:
  [[nodiscard]] bool has_line();
  [[nodiscard]] bool is_readable(std::chrono::milliseconds timeout = {}) const;
  [[nodiscard]] Status fill();
  void split_lines(std::vector<std::string_view>& lines, size_t max);

  const int descriptor_;
  const std::string name_;
  const bool is_binary_;
  const int64_t start_offset_;  // the file offset at which reading began
  std::string buffer_;
  uint32_t checksum_ = 0;           // checksum of the bytes before the buffer
  int64_t end_offset_ = -1;         // file offset of the buffer's end; negative if not seekable
  size_t begin_ = 0;                // start of the unconsumed part of the buffer
  size_t newline_scan_offset_ = 0;  // there is no newline between begin_ and here
  bool is_at_eof_ = false;
  bool is_at_begin_ = true;  // the next line is the first of the file
};

namespace {

constexpr size_t kReadBytes = 64 << 10;
constexpr size_t kBufferBytes = 512 << 10;
constexpr size_t kLineBytesMax = 16 << 20;
constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";  // Excel starts its CSV files with it

}  // namespace

LineReader::LineReader(int descriptor, std::string name, bool is_binary)
    : descriptor_(descriptor),
      name_(std::move(name)),
      is_binary_(is_binary),
      start_offset_(::lseek(descriptor, 0, SEEK_CUR)),
      end_offset_(start_offset_) {}

LineReader::~LineReader() { ::close(descriptor_); }

Result<std::vector<std::string_view>> LineReader::read(size_t max) {
  checksum_ = end_offset_ < 0 ? 0 : checksum();
  buffer_.erase(0, begin_);
  begin_ = newline_scan_offset_ = 0;
  // Read all available input before taking views of lines, because reading may reallocate the
  // buffer. This only blocks while there is no complete line.
  while (!is_at_eof_ && !(has_line() && (buffer_.size() >= kBufferBytes || !is_readable()))) {
    if (buffer_.size() > kLineBytesMax) {
      return Status(Code::kTooLarge, name_ + ": a line is longer than 16 MiB");
    }
    RETURN_IF_ERROR(fill());
  }
  std::vector<std::string_view> lines;
  split_lines(lines, max);
  return lines;
}

bool LineReader::has_line() {
  newline_scan_offset_ = std::min(buffer_.find('\n', newline_scan_offset_), buffer_.size());
  return newline_scan_offset_ < buffer_.size();
}

bool LineReader::is_readable(std::chrono::milliseconds timeout) const {
  pollfd poll_fd{descriptor_, POLLIN, 0};
  return ::poll(&poll_fd, 1, static_cast<int>(timeout.count())) > 0;
}

Status LineReader::fill() {
  const size_t size = buffer_.size();
  buffer_.resize(size + kReadBytes);
  ssize_t bytes_read = 0;
  do {
    bytes_read = ::read(descriptor_, buffer_.data() + size, kReadBytes);
  } while (bytes_read < 0 && errno == EINTR);
  buffer_.resize(size + static_cast<size_t>(bytes_read < 0 ? 0 : bytes_read));
  if (bytes_read < 0) {
    return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
  }
  is_at_eof_ = bytes_read == 0;
  if (end_offset_ >= 0) {
    end_offset_ += bytes_read;
  }
  return Status::success();
}

Result<uint64_t> LineReader::position() const {
  if (end_offset_ < 0) {
    return Status(Code::kInvalidArgument,
                  name_ + " cannot be read again after a restart. To use checkpoints, read a file");
  }
  return static_cast<uint64_t>(end_offset_) - (buffer_.size() - begin_);
}

Status LineReader::seek(uint64_t position, uint32_t checksum) {
  end_offset_ = ::lseek(descriptor_, static_cast<off_t>(position), SEEK_SET);
  if (end_offset_ < 0) {
    return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
  }
  checksum_ = checksum;
  is_at_begin_ = position == 0;
  buffer_.clear();
  begin_ = newline_scan_offset_ = 0;
  is_at_eof_ = false;
  return Status::success();
}

uint32_t LineReader::checksum() const {
  return crc32c(std::string_view(buffer_).substr(0, begin_), checksum_);
}

Result<uint32_t> LineReader::checksum_at(uint64_t position) const {
  std::string bytes(kBufferBytes, '\0');
  uint32_t crc = 0;
  for (auto at = static_cast<uint64_t>(std::max<int64_t>(start_offset_, 0)); at < position;) {
    const size_t max = std::min<uint64_t>(bytes.size(), position - at);
    const ssize_t bytes_read = ::pread(descriptor_, bytes.data(), max, static_cast<off_t>(at));
    if (bytes_read < 0) {
      return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
    }
    if (bytes_read == 0) {
      return Status(Code::kPreconditionFailed, name_ + " is shorter than what the job has read");
    }
    crc = crc32c({bytes.data(), static_cast<size_t>(bytes_read)}, crc);
    at += static_cast<uint64_t>(bytes_read);
  }
  return crc;
}

void LineReader::split_lines(std::vector<std::string_view>& lines, size_t max) {
  const std::string_view text(buffer_);
  while (lines.size() < max && begin_ < text.size()) {
    size_t end = text.find('\n', begin_);
    if (end == std::string_view::npos) {
      if (!is_at_eof_) {
        break;
      }
      end = text.size();  // the last line may lack its newline
    }
    std::string_view line = text.substr(begin_, end - begin_);
    if (!is_binary_ && line.ends_with('\r')) {
      line.remove_suffix(1);
    }
    if (std::exchange(is_at_begin_, false) && !is_binary_ && line.starts_with(kByteOrderMark)) {
      line.remove_prefix(kByteOrderMark.size());
    }
    lines.push_back(line);
    begin_ = std::min(end + 1, text.size());
  }
}

namespace {

// read() returns after this time even if there is no input. The job can then close windows that are
// based on arrival time, and rotate its output files, while a pipe is idle.
constexpr std::chrono::milliseconds kLineReadTimeout(100);

class LineSource final : public Source {
 public:
  LineSource(std::unique_ptr<LineReader> reader, kernel::Engine& engine,
             kernel::ConnectorTable table)
      : reader_(std::move(reader)), engine_(engine), table_(std::move(table)) {}

  Result<bool> read(const kernel::BatchVisitor& visit) override {
    if (!decoder_) {
      RETURN_IF_ERROR(open());
    }
    if (const kernel::Time now = clock_time(); !reader_->wait(kLineReadTimeout)) {
      caught_up_at_ = now;
      return true;
    }
    const auto lines = reader_->read(rows_max());
    RETURN_IF_ERROR(lines);
    if (lines->empty()) {
      return false;
    }
    for (auto begin = lines->begin(); begin != lines->end();) {
      const auto end = decoder_->reads_empty_lines()
                           ? lines->end()
                           : std::find(begin, lines->end(), std::string_view());
      if (begin != end) {
        const auto first = static_cast<uint64_t>(begin - lines->begin());
        RETURN_IF_ERROR(decoder_->push({begin, end}, reader_->name(), next_line_ + first, visit));
      }
      begin = end == lines->end() ? end : end + 1;
    }
    next_line_ += lines->size();
    return true;
  }

  bool is_ready() const override { return reader_->is_ready(); }
  bool may_block() const override { return true; }
  kernel::Time caught_up_at() const override { return caught_up_at_; }
  bool has_grown() override {
    const auto lines = reader_->read(1);
    return lines.ok() && !lines->empty();
  }
  std::vector<std::string> missing_columns() const override {
    if (!decoder_) {
      return {};
    }
    return decoder_->missing_columns();
  }
  std::vector<SkippedLine> take_skipped() override {
    if (!decoder_) {
      return {};
    }
    return decoder_->take_skipped();
  }
  uint64_t skipped_count() const override {
    return restored_skipped_count_ + (decoder_ ? decoder_->skipped_lines() : 0);
  }

  Result<std::string> position() const override {
    const auto position = reader_->position();
    RETURN_IF_ERROR(position);
    std::string bytes;
    Writer writer(bytes);
    writer.varint(*position);
    writer.varint(next_line_);
    writer.varint(skipped_count());
    writer.varint(reader_->checksum());
    return bytes;
  }

  Status resume(std::string_view position) override {
    Reader reader(position);
    const uint64_t offset = reader.varint();
    const uint64_t next_line = reader.varint();
    restored_skipped_count_ = reader.varint();
    const uint64_t saved_checksum = reader.varint();
    if (!reader.ok()) {
      return Status(Code::kCorrupted, str_format("the position in {} is damaged", reader_->name()));
    }
    const auto checksum = reader_->checksum_at(offset);
    if (checksum.ok() ? *checksum != saved_checksum
                      : checksum.status().code() == Code::kPreconditionFailed) {
      return Status(
          Code::kPreconditionFailed,
          str_format("{} no longer matches the checkpoint in its first {} bytes: it was replaced "
                     "or changed. Restore the file, or start the job without its state",
                     reader_->name(), offset));
    }
    RETURN_IF_ERROR(checksum);
    // The seek below skips the lines that were read before the restart, including a CSV header. So
    // call open() first, which reads that header.
    if (next_line > next_line_) {
      RETURN_IF_ERROR(open());
      next_line_ = next_line;
    }
    return reader_->seek(offset, *checksum);
  }

 private:
  // Creates the decoder lazily, because the used columns are only known once all queries are
  // planned.
  Status open() {
    std::string header;
    if (has_header(table_)) {
      const auto lines = reader_->read(1);
      RETURN_IF_ERROR(lines);
      header = lines->empty() ? "" : lines->front();
      ++next_line_;
    }
    auto decoder = RowDecoder::make(engine_, table_, header, saved_watermark());
    RETURN_IF_ERROR(decoder);
    decoder_ = std::move(*decoder);
    return Status::success();
  }

  const std::unique_ptr<LineReader> reader_;
  kernel::Engine& engine_;
  const kernel::ConnectorTable table_;
  std::unique_ptr<RowDecoder> decoder_;
  uint64_t next_line_ = 1;
  kernel::Time caught_up_at_ = kernel::kBeginOfTime;
  uint64_t restored_skipped_count_ = 0;  // lines skipped before the restart
};

}  // namespace

Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                            const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  int descriptor = -1;
  std::string name = "standard input";
  if (connector == "stdin") {
    descriptor = ::dup(STDIN_FILENO);
  } else if (connector == "file") {
    name = option(table, "path");
    descriptor = ::open(name.c_str(), O_RDONLY | O_CLOEXEC);
  } else if (connector == "generator") {
    return open_generator(engine, table);
  } else {
    return open_nexmark(engine, table);
  }
  if (descriptor < 0) {
    return Status(Code::kNotFound,
                  str_format("table {}: {}: {}", table.name, name, std::strerror(errno)));
  }
  auto reader =
      std::make_unique<LineReader>(descriptor, std::move(name), option(table, "format") == "raw");
  return std::unique_ptr<Source>(std::make_unique<LineSource>(std::move(reader), engine, table));
}

}  // namespace quorate::stream
