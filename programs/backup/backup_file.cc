// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/backup_file.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zstd.h>

#include <boost/json/serialize.hpp>
#include <filesystem>
#include <random>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/limits.h"
#include "programs/cli/requests.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;

constexpr std::string_view kBackupMagic = "QRBACKUP";
constexpr size_t kPreambleBytes = kBackupMagic.size() + 2 * sizeof(uint32_t);
constexpr size_t kBlockHeadBytes = 1 + 4 + 8 + 4 + 4 + 4 + 4 + 4;
constexpr size_t kBodyBytesMax = 2 * limits::kEntryBytesMax;
// The fastest level still shrinks typical data to a third or less.
constexpr int kCompressionLevel = 1;

std::string encode_header(const FileHeader& header) {
  json::object body = header.position.to_json();
  body["cluster"] = header.cluster;
  body["partitions"] = header.partitions;
  body["timeline"] = header.timeline;
  json::array snapshots;
  for (const FileHeader::SnapshotExtent& snapshot : header.snapshots) {
    snapshots.push_back(json::object{{"index", snapshot.index}, {"bytes", snapshot.bytes}});
  }
  body["snapshots"] = std::move(snapshots);
  return json::serialize(body);
}

FileHeader decode_header(std::string_view text) {
  const json::object body = parse_object(text);
  FileHeader header{get_bytes(body, "cluster"), get_number(body, "partitions"),
                    get_number(body, "timeline"), ClusterLogPosition::from_json(body)};
  for (const json::value& element : get_list(body, "snapshots")) {
    const json::object snapshot = element.is_object() ? element.get_object() : json::object();
    header.snapshots.push_back({get_number(snapshot, "index"), get_number(snapshot, "bytes")});
  }
  return header;
}

}  // namespace

ClusterLogPosition ClusterLogPosition::from_json(const json::object& json) {
  ClusterLogPosition position{get_number(json, "at_ms")};
  for (const json::value& index : get_list(json, "indexes")) {
    position.indexes.push_back(index.is_int64() ? static_cast<uint64_t>(index.get_int64()) : 0);
  }
  return position;
}

json::object ClusterLogPosition::to_json() const {
  return {{"at_ms", at_ms}, {"indexes", json::array(indexes.begin(), indexes.end())}};
}

Result<std::vector<LogEntry>> decode_entries(std::string_view body) {
  std::vector<LogEntry> entries;
  Reader reader(body);
  do {
    entries.push_back({reader.u8(), reader.stamp(), reader.bytes()});
  } while (reader.ok() && reader.remaining() > 0);
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "cannot decode a page of log entries");
  }
  return entries;
}

// ---- writing ------------------------------------------------------------------------------------

Result<BlockWriter> BlockWriter::create(const std::string& path, Mode mode) {
  BlockWriter writer;
  writer.path_ = path == "-" ? "standard output" : path;
  writer.mode_ = mode;
  writer.crc_seed_ = static_cast<uint32_t>(random_id());
  struct stat file_stat{};
  writer.is_pipe_ =
      path == "-" || (::stat(path.c_str(), &file_stat) == 0 && !S_ISREG(file_stat.st_mode));
  const std::string name = writer.is_pipe_ || mode == Mode::kWriteInPlace ? path : path + ".part";
  if (name != path) {
    (void)::unlink(name.c_str());  // a file that an interrupted backup has left
  }
  const int flags = O_WRONLY | O_CLOEXEC | (writer.is_pipe_ ? 0 : O_CREAT | O_EXCL);
  const int fd =
      path == "-" ? ::dup(STDOUT_FILENO) : ::open(name.c_str(), flags, S_IRUSR | S_IWUSR);
  writer.file_.reset(fd < 0 ? nullptr : ::fdopen(fd, "wb"));
  if (writer.file_ == nullptr) {
    return system::write_error(writer.path_);
  }
  writer.unfinished_path_ = writer.is_pipe_ ? "" : name;
  return writer;
}

BlockWriter::~BlockWriter() {
  if (file_ != nullptr && !unfinished_path_.empty()) {
    (void)::unlink(unfinished_path_.c_str());
  }
}

Status BlockWriter::append(std::string_view bytes) {
  bytes_ += bytes.size();
  return system::write_file(file_.get(), bytes, path_);
}

Status BlockWriter::write_header(const FileHeader& header) {
  std::string preamble(kBackupMagic);
  Writer(preamble).u32(kBackupFormat);
  Writer(preamble).u32(crc_seed_);
  RETURN_IF_ERROR(append(preamble));
  return write({.kind = BlockKind::kHeader, .body = encode_header(header)});
}

// The checksum of a block header includes a random per-file seed, so that a block from another file
// is never accepted.
Status BlockWriter::write(const Block& block) {
  std::string compressed(ZSTD_compressBound(block.body.size()), '\0');
  const size_t compressed_bytes =
      ZSTD_compress(compressed.data(), compressed.size(), block.body.data(), block.body.size(),
                    kCompressionLevel);
  if (ZSTD_isError(compressed_bytes) != 0) {
    return Status(Code::kInternal, std::string("zstd: ") + ZSTD_getErrorName(compressed_bytes));
  }
  compressed.resize(compressed_bytes);
  std::string head;
  Writer writer(head);
  writer.u8(static_cast<uint8_t>(block.kind));
  writer.u32(block.group);
  writer.u64(block.position);
  writer.u32(block.count);
  writer.u32(static_cast<uint32_t>(block.body.size()));
  writer.u32(static_cast<uint32_t>(compressed.size()));
  writer.u32(crc32c(compressed));
  writer.u32(crc32c(head, crc_seed_));
  RETURN_IF_ERROR(append(head));
  return append(compressed);
}

Status BlockWriter::sync() {
  if (std::fflush(file_.get()) != 0 || (!is_pipe_ && ::fsync(::fileno(file_.get())) != 0)) {
    return system::write_error(path_);
  }
  if (mode_ == Mode::kWriteInPlace && !unfinished_path_.empty()) {
    RETURN_IF_ERROR(system::sync_path(std::filesystem::path(path_).parent_path().string()));
    unfinished_path_.clear();
  }
  return Status::success();
}

Status BlockWriter::finish() {
  RETURN_IF_ERROR(write({.kind = BlockKind::kEnd}));
  RETURN_IF_ERROR(sync());
  if (is_pipe_) {
    return Status::success();
  }
  RETURN_IF_ERROR(system::publish_file(unfinished_path_, path_));
  unfinished_path_.clear();
  return system::sync_path(std::filesystem::path(path_).parent_path().string());
}

// ---- reading ------------------------------------------------------------------------------------

Result<BlockReader> BlockReader::open(const std::string& path) {
  BlockReader reader;
  reader.path_ = path == "-" ? "standard input" : path;
  if (path != "-") {
    RETURN_IF_ERROR(system::check_readable(path));
  }
  reader.file_.reset(path == "-" ? ::fdopen(::dup(STDIN_FILENO), "rb")
                                 : std::fopen(path.c_str(), "rb"));
  if (reader.file_ == nullptr) {
    return Status(Code::kNotFound, "cannot read " + reader.path_);
  }
  RETURN_IF_ERROR(reader.read_header());
  return reader;
}

Status BlockReader::read_header() {
  const Result<std::string> preamble = read(kPreambleBytes);
  if (!preamble.ok() || !preamble->starts_with(kBackupMagic)) {
    return Status(Code::kCorrupted, path_ + " is not a Quorate backup");
  }
  Reader reader(std::string_view(*preamble).substr(kBackupMagic.size()));
  if (const uint32_t format = reader.u32(); format != kBackupFormat) {
    return Status(
        Code::kPreconditionFailed,
        str_format(
            "{} has format {}, and this release reads format {}: use the release that wrote it",
            path_, format, kBackupFormat));
  }
  crc_seed_ = reader.u32();
  const Result<std::optional<Block>> first = next(BodyReadMode::kDecompress);
  RETURN_IF_ERROR(first);
  if (!first->has_value() || (*first)->kind != BlockKind::kHeader) {
    return corruption_error();
  }
  header_ = decode_header((*first)->body);
  return Status::success();
}

Result<std::string> BlockReader::read(size_t bytes) {
  std::string buffer(bytes, '\0');
  if (std::fread(buffer.data(), 1, bytes, file_.get()) != bytes) {
    return corruption_error();
  }
  offset_ += bytes;
  return buffer;
}

Result<std::optional<Block>> BlockReader::next(BodyReadMode mode) {
  block_offset_ = offset_;
  if (std::ungetc(std::fgetc(file_.get()), file_.get()) == EOF) {
    if (std::ferror(file_.get()) != 0) {
      return corruption_error();
    }
    return std::optional<Block>();
  }
  const Result<std::string> head = read(kBlockHeadBytes);
  RETURN_IF_ERROR(head);
  Reader reader(*head);
  Block block{static_cast<BlockKind>(reader.u8()), reader.u32(), reader.u64(), reader.u32()};
  const uint32_t body_bytes = reader.u32();
  const uint32_t compressed_bytes = reader.u32();
  const uint32_t compressed_crc = reader.u32();
  const std::string_view checksummed_bytes = std::string_view(*head).substr(0, kBlockHeadBytes - 4);
  if (reader.u32() != crc32c(checksummed_bytes, crc_seed_) || body_bytes > kBodyBytesMax ||
      compressed_bytes == 0 || compressed_bytes > ZSTD_compressBound(kBodyBytesMax)) {
    return corruption_error();
  }
  if (block.kind == BlockKind::kPositionMark) {
    mode = BodyReadMode::kDecompress;
  }
  if (mode == BodyReadMode::kSkip) {
    RETURN_IF_ERROR(seek(offset_ + compressed_bytes - 1));
    RETURN_IF_ERROR(read(1));  // a seek also succeeds beyond the end of the file
    return std::optional(std::move(block));
  }
  const Result<std::string> compressed = read(compressed_bytes);
  if (!compressed.ok() || crc32c(*compressed) != compressed_crc) {
    return corruption_error();
  }
  if (mode == BodyReadMode::kDecompress) {
    block.body.resize(body_bytes);
    if (ZSTD_decompress(block.body.data(), body_bytes, compressed->data(), compressed_bytes) !=
        body_bytes) {
      return corruption_error();
    }
  }
  return std::optional(std::move(block));
}

Status BlockReader::seek(uint64_t offset) {
  offset_ = offset;
  if (::fseeko(file_.get(), static_cast<off_t>(offset), SEEK_SET) != 0) {
    return Status(Code::kInvalidArgument, "cannot seek in " + path_);
  }
  return Status::success();
}

Status BlockReader::corruption_error() const {
  return Status(Code::kCorrupted,
                str_format("{} is damaged or truncated at byte {}", path_, block_offset_));
}

uint64_t random_id() {
  std::random_device source;
  return std::uniform_int_distribution<uint64_t>(1, INT64_MAX)(source);
}

}  // namespace quorate::cli
