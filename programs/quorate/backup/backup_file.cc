// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/backup_file.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>

#include "base/codec.h"
#include "base/crc.h"
#include "cli/requests.h"
#include "cli/session.h"

namespace quorate::cli {
namespace {

constexpr std::string_view kBackupMagic = "QRBACKUP";
constexpr std::string_view kChangeMagic = "QRCHANGE";
static_assert(kBackupMagic.size() == kChangeMagic.size());
constexpr size_t kHeadBytes = 1 + 4 + 4;
// The size limit of a block when reading. It is generous, because a page of keys may exceed its
// target size by one value of the maximum size, and JSON encoding enlarges it further.
constexpr uint32_t kBodyBytesMax = 64 * 1024 * 1024;

std::string part_of(const std::string& path) { return path + ".part"; }

uint32_t checksum(std::string_view kind_and_length, std::string_view body) {
  return crc32c(body, crc32c(kind_and_length));
}

Status append_block(std::FILE* file, const Block& block, const std::string& path) {
  std::string head;
  Writer writer(head);
  writer.u8(static_cast<uint8_t>(block.kind));
  writer.u32(static_cast<uint32_t>(block.body.size()));
  writer.u32(checksum(head, block.body));
  RETURN_IF_ERROR(write_file(file, head, path));
  return write_file(file, block.body, path);
}

Status make_durable(std::FILE* file, const std::string& path) {
  return std::fflush(file) == 0 && ::fsync(::fileno(file)) == 0 ? Status::success()
                                                                : write_error(path);
}

}  // namespace

Result<BackupWriter> BackupWriter::open(const std::string& path) {
  RETURN_IF_ERROR(check_no_directory(path));
  // The rename at the end would replace a pipe or a device with a file.
  if (std::error_code error; std::filesystem::is_other(path, error)) {
    return Status(Code::kInvalidArgument,
                  path + " is not a regular file: a backup cannot be streamed");
  }
  Result<File> file = create_file(part_of(path));
  RETURN_IF_ERROR(file);
  // Only the owner may read the file, because it contains all data of the cluster.
  (void)::fchmod(::fileno(file->get()), S_IRUSR | S_IWUSR);
  BackupWriter writer(std::move(*file), path);
  RETURN_IF_ERROR(write_file(writer.file_.get(), kBackupMagic, part_of(path)));
  return writer;
}

BackupWriter::~BackupWriter() {
  if (file_ != nullptr) {
    (void)std::remove(part_of(path_).c_str());
  }
}

Status BackupWriter::write(BlockKind kind, std::string_view body) {
  if (failure_.ok()) {
    failure_ = append_block(file_.get(), {kind, std::string(body)}, part_of(path_));
  }
  return failure_;
}

Status BackupWriter::finish() {
  if (failure_.ok()) {
    failure_ = make_durable(file_.get(), part_of(path_));
  }
  if (failure_.ok() && std::rename(part_of(path_).c_str(), path_.c_str()) != 0) {
    failure_ = write_error(path_);
  }
  RETURN_IF_ERROR(failure_);
  file_.reset();
  failure_ = sync_path(std::filesystem::path(path_).parent_path().string());
  return failure_;
}

Result<ChangeWriter> ChangeWriter::open(const std::string& path) {
  File file(std::fopen(path.c_str(), "wbx"));
  if (file == nullptr) {
    return write_error(path);
  }
  (void)::fchmod(::fileno(file.get()), S_IRUSR | S_IWUSR);
  RETURN_IF_ERROR(write_file(file.get(), kChangeMagic, path));
  return ChangeWriter(std::move(file), path);
}

Status ChangeWriter::write(BlockKind kind, std::string_view body) {
  bytes_ += kHeadBytes + body.size();
  if (failure_.ok()) {
    failure_ = append_block(file_.get(), {kind, std::string(body)}, path_);
  }
  return failure_;
}

Status ChangeWriter::sync() {
  if (failure_.ok()) {
    failure_ = make_durable(file_.get(), path_);
  }
  return failure_;
}

Result<BackupReader> BackupReader::open(const std::string& path) {
  RETURN_IF_ERROR(check_readable(path));
  File file(std::fopen(path.c_str(), "rb"));
  if (file == nullptr) {
    return Status(Code::kNotFound, "cannot read " + path);
  }
  char bytes[kBackupMagic.size()];
  const size_t read = std::fread(bytes, 1, sizeof(bytes), file.get());
  const std::string_view magic(bytes, read);
  if (magic != kBackupMagic && magic != kChangeMagic) {
    return Status(Code::kCorrupted, path + " is not a backup");
  }
  BackupReader reader(std::move(file), path, magic == kChangeMagic);
  RETURN_IF_ERROR(reader.check_format());
  return reader;
}

// Checks the format version in the header block, then rewinds to that block. A damaged or missing
// header is not an error here: the caller finds it when it reads the blocks with next().
Status BackupReader::check_format() {
  const Result<std::optional<Block>> first = next();
  if (std::fseek(file_.get(), kBackupMagic.size(), SEEK_SET) != 0) {
    return Status(Code::kInvalidArgument, "cannot read " + path_ + ": it must be a regular file");
  }
  if (!first.ok() || !first->has_value() || (*first)->kind != BlockKind::kHeader) {
    return Status::success();
  }
  const boost::json::value header = parse_json((*first)->body);
  const uint64_t format = header.is_object() ? get_number(header.get_object(), "format") : 0;
  if (format == kBackupFormat || format == 0) {  // 0: no format field, so not a newer release
    return Status::success();
  }
  return Status(Code::kPreconditionFailed, path_ + " has format " + std::to_string(format) +
                                               ", and this release reads format " +
                                               std::to_string(kBackupFormat) +
                                               ": use the release that wrote it");
}

Status BackupReader::damaged(uint64_t at) const {
  return Status(Code::kCorrupted, path_ + " is damaged or truncated at byte " + std::to_string(at));
}

Result<std::optional<Block>> BackupReader::next() {
  const auto begin = static_cast<uint64_t>(std::ftell(file_.get()));
  char head[kHeadBytes];
  const size_t read = std::fread(head, 1, sizeof(head), file_.get());
  if (read == 0) {
    return std::optional<Block>();
  }
  Reader reader(std::string_view(head, read));
  const uint8_t kind = reader.u8();
  const uint32_t length = reader.u32();
  const uint32_t told = reader.u32();
  if (!reader.ok() || length > kBodyBytesMax) {
    return damaged(begin);
  }
  Block block{static_cast<BlockKind>(kind), std::string(length, '\0')};
  if (std::fread(block.body.data(), 1, length, file_.get()) != length ||
      checksum(std::string_view(head, 1 + 4), block.body) != told) {
    return damaged(begin);
  }
  return std::optional<Block>(std::move(block));
}

Status sync_path(const std::string& path) {
  const int opened = ::open(path.empty() ? "." : path.c_str(), O_RDONLY);
  const bool durable = opened >= 0 && ::fsync(opened) == 0;
  const Status status = durable ? Status::success() : write_error(path);
  if (opened >= 0) {
    (void)::close(opened);
  }
  return status;
}

}  // namespace quorate::cli
