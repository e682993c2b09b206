// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/source.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/codec.h"
#include "programs/stream/connectors/csv.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/generator.h"
#include "programs/stream/connectors/lines.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

// Windows by arrival time close, and files rotate, while a pipe is silent.
constexpr std::chrono::milliseconds kLineWait(100);

class LineSource final : public Source {
 public:
  LineSource(std::unique_ptr<LineReader> reader, kernel::Engine& engine, kernel::Table table)
      : reader_(std::move(reader)), engine_(engine), table_(std::move(table)) {}

  Result<bool> read(const kernel::Visit& visit) override {
    if (!decoder_) {
      RETURN_IF_ERROR(open());
    }
    if (!reader_->wait(kLineWait)) {
      return true;
    }
    const auto lines = reader_->read(kernel::kBatchRowsMax);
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
  std::vector<std::string> missing_columns() const override {
    return decoder_ ? decoder_->missing_columns() : std::vector<std::string>();
  }
  std::vector<SkippedLine> take_skipped() override {
    return decoder_ ? decoder_->take_skipped() : std::vector<SkippedLine>();
  }
  uint64_t skipped() const override {
    return skipped_before_ + (decoder_ ? decoder_->skipped_lines() : 0);
  }

  Result<std::string> position() const override {
    const auto position = reader_->position();
    RETURN_IF_ERROR(position);
    std::string bytes;
    Writer writer(bytes);
    writer.varint(*position);
    writer.varint(next_line_);
    writer.varint(skipped());
    writer.varint(reader_->checksum());
    return bytes;
  }

  Status resume(std::string_view position) override {
    Reader reader(position);
    const uint64_t offset = reader.varint();
    const uint64_t next_line = reader.varint();
    skipped_before_ = reader.varint();
    const uint64_t known = reader.varint();
    if (!reader.ok()) {
      return Status(Code::kCorrupted, "the position in " + reader_->name() + " is damaged");
    }
    const auto checksum = reader_->checksum_at(offset);
    if (checksum.ok() ? *checksum != known
                      : checksum.status().code() == Code::kPreconditionFailed) {
      return Status(
          Code::kPreconditionFailed,
          reader_->name() + " is not the file of which the job has read " + std::to_string(offset) +
              " bytes: it was replaced or changed. Bring it back, or begin without the state");
    }
    RETURN_IF_ERROR(checksum);
    if (next_line > next_line_) {  // otherwise nothing was read, not even the header
      RETURN_IF_ERROR(open());
      next_line_ = next_line;
    }
    return reader_->seek(offset, *checksum);
  }

 private:
  // The wanted columns are known only when all queries are.
  Status open() {
    std::string header;
    if (has_header(table_)) {
      const auto lines = reader_->read(1);
      RETURN_IF_ERROR(lines);
      header = lines->empty() ? "" : lines->front();
      ++next_line_;
    }
    auto decoder = Decoder::make(engine_, table_, header);
    RETURN_IF_ERROR(decoder);
    decoder_ = std::move(*decoder);
    return Status::success();
  }

  const std::unique_ptr<LineReader> reader_;
  kernel::Engine& engine_;
  const kernel::Table table_;
  std::unique_ptr<Decoder> decoder_;
  uint64_t next_line_ = 1;
  uint64_t skipped_before_ = 0;  // by the process whose position this one took over
};

}  // namespace

Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine, const kernel::Table& table) {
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
  } else if (connector == "nexmark") {
    return open_nexmark(engine, table);
  } else {
    return Status(Code::kInvalidArgument, "table " + table.name + " has the connector '" +
                                              connector + "', from which nothing can be read");
  }
  if (descriptor < 0) {
    return Status(Code::kNotFound,
                  "table " + table.name + ": " + name + ": " + std::strerror(errno));
  }
  return std::unique_ptr<Source>(std::make_unique<LineSource>(
      std::make_unique<LineReader>(descriptor, std::move(name)), engine, table));
}

}  // namespace quorate::stream
