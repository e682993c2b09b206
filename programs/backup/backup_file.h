// SPDX-License-Identifier: Apache-2.0
// Reads and writes the files of backups and archives. A file is a sequence of compressed blocks
// with checksums. It is written from front to back, so it can go through a pipe. Only one block is
// in memory at a time. The format is in docs/formats/backup.md.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/system/files.h"

namespace quorate::cli {

inline constexpr uint32_t kBackupFormat = 7;

// One log index per group. Every write acknowledged before the time `at_ms` is at or before the
// index of its group.
struct ClusterLogPosition {
  uint64_t at_ms = 0;
  std::vector<uint64_t> indexes = {};  // by group, beginning with the meta group
  // The nodes that could not be asked about the cutoff of a halted group. No file stores this.
  std::vector<std::string> unchecked_nodes = {};

  [[nodiscard]] static ClusterLogPosition from_json(const boost::json::object& json);
  [[nodiscard]] boost::json::object to_json() const;
};

// The first block of every file. The fields `position` and `snapshots` are only used in backups,
// and are empty in log files.
struct FileHeader {
  struct SnapshotExtent {
    uint64_t index = 0;  // zero if the group has no snapshot, and its log begins at index 1
    uint64_t bytes = 0;
  };
  std::string cluster = {};
  uint64_t partitions = 0;  // of the default keyspace
  // Archive files with the same timeline form a log without gaps. A new timeline begins when log
  // entries are lost.
  uint64_t timeline = 0;
  ClusterLogPosition position = {};
  std::vector<SnapshotExtent> snapshots = {};  // by group
};

enum class BlockKind : char {
  kHeader = 'H',
  kSnapshot = 'S',      // the bytes of a group's snapshot from `position` on
  kLog = 'L',           // `count` log entries of a group, from the index `position` on
  kPositionMark = 'M',  // in a log file: a ClusterLogPosition that the archive has reached
  kEnd = 'E',
};

struct Block {
  BlockKind kind = BlockKind::kEnd;
  uint32_t group = 0;
  uint64_t position = 0;
  uint32_t count = 0;  // the entries of a kLog block, or the bytes of a kSnapshot block
  std::string body = {};
};

// An entry in the body of a kLog block.
struct LogEntry {
  uint8_t kind = 0;  // a raft::EntryKind
  Stamp timestamp = {};
  std::string_view payload = {};
};
// Decodes the body of a kLog block. Fails if it is empty, malformed or has trailing bytes.
[[nodiscard]] Result<std::vector<LogEntry>> decode_entries(std::string_view body);

// Writes a file block by block. Discard the writer after a failed write, because the file may then
// end with an incomplete block.
class BlockWriter {
 public:
  enum class Mode : uint8_t {
    kPublishOnFinish,  // the file gets its name in finish(); "-" and pipes are written directly
    kWriteInPlace,     // readers see it at once; it is removed again unless sync() has succeeded
  };
  // Creates a file that only its owner can read.
  [[nodiscard]] static Result<BlockWriter> create(const std::string& path, Mode mode);
  BlockWriter(BlockWriter&&) = default;
  BlockWriter& operator=(BlockWriter&&) = delete;
  ~BlockWriter();

  // REQUIRES: nothing has been written to the file yet.
  [[nodiscard]] Status write_header(const FileHeader& header);
  [[nodiscard]] Status write(const Block& block);
  [[nodiscard]] Status sync();
  [[nodiscard]] Status finish();
  [[nodiscard]] uint64_t bytes() const { return bytes_; }
  [[nodiscard]] bool is_pipe() const { return is_pipe_; }

 private:
  BlockWriter() = default;
  [[nodiscard]] Status append(std::string_view bytes);

  system::File file_;
  std::string path_;
  std::string unfinished_path_;  // the file to remove if the writer is destroyed now
  Mode mode_ = Mode::kPublishOnFinish;
  bool is_pipe_ = false;
  uint32_t crc_seed_ = 0;
  uint64_t bytes_ = 0;
};

class BlockReader {
 public:
  // Says how much of a block's body next() reads.
  enum class BodyReadMode : uint8_t { kSkip, kVerify, kDecompress };

  // Opens a file and reads its header. The path "-" means standard input, where BodyReadMode::kSkip
  // and seek() cannot be used.
  [[nodiscard]] static Result<BlockReader> open(const std::string& path);

  // Returns the next block, or nullopt at the end of the file. `mode` says whether the body is
  // skipped, only verified, or decompressed. The body of a kPositionMark block (a log position that
  // the archive has reached) is always read.
  [[nodiscard]] Result<std::optional<Block>> next(BodyReadMode mode);
  [[nodiscard]] Status seek(uint64_t offset);
  [[nodiscard]] uint64_t offset() const { return offset_; }
  [[nodiscard]] const FileHeader& header() const { return header_; }
  // Returns the error for damage in the block that was read last.
  [[nodiscard]] Status corruption_error() const;

 private:
  BlockReader() = default;
  [[nodiscard]] Status read_header();
  [[nodiscard]] Result<std::string> read(size_t bytes);

  system::File file_;
  std::string path_;
  uint32_t crc_seed_ = 0;
  uint64_t offset_ = 0;
  uint64_t block_offset_ = 0;
  FileHeader header_;
};

[[nodiscard]] uint64_t random_id();

}  // namespace quorate::cli
