// SPDX-License-Identifier: Apache-2.0
// Reads and writes the files of backups and archives. A file is a sequence of blocks, each with a
// checksum. Only one block is in memory at a time. The format is in docs/formats/backup.md.
//
//   file  = "QRBACKUP" or "QRCHANGE", block...
//   block = kind u8, length u32, crc32c u32 of kind, length and body; body (JSON)
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "cli/files.h"

namespace quorate::cli {

// The version of the file format. The header block of each file has it in the field `format`.
inline constexpr uint64_t kBackupFormat = 3;

enum class BlockKind : char {
  kHeader = 'H',
  kKeyspace = 'K',
  kGroup = 'G',  // starts the copy of a group; discards any earlier pages of that group
  kPage = 'P',
  kComplete = 'C',  // ends the copy of a group, and gives its revision
  kIndex = 'I',
  kQueue = 'Q',     // starts a queue, and gives its name and settings
  kMessages = 'M',  // messages of the queue that the last kQueue block names
  kAccess = 'A',    // a user or token
  kCache = 'R',     // the settings of a cache region
  kJob = 'J',       // a stream job
  kEnd = 'E',
  // The following kinds appear only in an archive's files of changes.
  kChanges = 'L',
  kTimes = 'T',  // for each group, the time up to which the archive has all changes
};

struct Block {
  BlockKind kind = BlockKind::kEnd;
  std::string body;
};

// Writes a backup under a temporary name. finish() syncs the file and renames it to `path`. If the
// writer is destroyed before that, it deletes the temporary file.
//
// A failed write, for example on a full disk, may leave part of a block in the file. The writer is
// then "broken": every later call returns the same error.
class BackupWriter {
 public:
  ~BackupWriter();
  BackupWriter(BackupWriter&&) = default;
  BackupWriter& operator=(BackupWriter&&) = delete;

  [[nodiscard]] static Result<BackupWriter> open(const std::string& path);
  [[nodiscard]] Status write(BlockKind kind, std::string_view body);
  [[nodiscard]] Status finish();
  [[nodiscard]] const std::string& path() const { return path_; }
  [[nodiscard]] bool is_broken() const { return !failure_.ok(); }

 private:
  BackupWriter(File file, std::string path) : file_(std::move(file)), path_(std::move(path)) {}

  File file_;
  std::string path_;
  Status failure_;
};

// Appends blocks to a file of changes. The file has its final name from the start, so a crash may
// leave its last block truncated. After a failed write or sync, the writer is "broken": every later
// call returns the same error.
class ChangeWriter {
 public:
  // REQUIRES: the file does not exist.
  [[nodiscard]] static Result<ChangeWriter> open(const std::string& path);
  [[nodiscard]] Status write(BlockKind kind, std::string_view body);
  [[nodiscard]] Status sync();
  [[nodiscard]] uint64_t bytes() const { return bytes_; }
  [[nodiscard]] bool is_broken() const { return !failure_.ok(); }

 private:
  ChangeWriter(File file, std::string path) : file_(std::move(file)), path_(std::move(path)) {}

  File file_;
  std::string path_;
  uint64_t bytes_ = 0;
  Status failure_;
};

class BackupReader {
 public:
  // Returns kPreconditionFailed if the file has a format that this release does not know.
  [[nodiscard]] static Result<BackupReader> open(const std::string& path);
  // Returns the next block, or nullopt at the end of the file. Returns kCorrupted if the block is
  // damaged or truncated; the caller must then stop reading.
  [[nodiscard]] Result<std::optional<Block>> next();
  // True if this is a file of changes and not a backup.
  [[nodiscard]] bool is_of_changes() const { return is_of_changes_; }

 private:
  BackupReader(File file, std::string path, bool is_of_changes)
      : file_(std::move(file)), path_(std::move(path)), is_of_changes_(is_of_changes) {}
  [[nodiscard]] Status check_format();
  [[nodiscard]] Status damaged(uint64_t at) const;

  File file_;
  std::string path_;
  bool is_of_changes_ = false;
};

// Calls fsync on a file, or on a directory to make its new and renamed entries durable.
[[nodiscard]] Status sync_path(const std::string& path);

}  // namespace quorate::cli
