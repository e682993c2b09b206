// SPDX-License-Identifier: Apache-2.0
// The files of backups and archives: blocks, each with its checksum, one after the other; written
// and read with one block in memory. Format: docs/formats/backup.md.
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

// The `format` in the header of each file.
inline constexpr uint64_t kBackupFormat = 2;

enum class BlockKind : char {
  kHeader = 'H',
  kKeyspace = 'K',
  kGroup = 'G',  // a group begins; what came of it before does not count
  kPage = 'P',
  kComplete = 'C',  // the group is complete
  kIndex = 'I',
  kQueue = 'Q',     // a queue begins
  kMessages = 'M',  // of the queue that began last
  kAccess = 'A',    // a user or token
  kCache = 'R',     // the settings of a cache region
  kJob = 'J',       // a stream job
  kEnd = 'E',
  // These are in the files of changes only:
  kChanges = 'L',
  kTimes = 'T',  // up to when the changes of each group are known
};

struct Block {
  BlockKind kind = BlockKind::kEnd;
  std::string body;
};

// The file appears under its name when finish() has made it durable. If it is given up, nothing is
// left of it. After a write that failed, as on a full disk, part of a block may be in the file:
// then it is broken, and every later call fails too.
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

// The file grows from its first block on. After a crash its last block may be cut off. It breaks as
// a BackupWriter does.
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
  // Returns nothing at the end of the file, and kCorrupted if a block is damaged or cut off;
  // reading ends there.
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

// Makes a file durable, or changes to the names in a directory.
[[nodiscard]] Status sync_path(const std::string& path);

}  // namespace quorate::cli
