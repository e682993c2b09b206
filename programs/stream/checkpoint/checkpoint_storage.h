// SPDX-License-Identifier: Apache-2.0
// CheckpointStorage: stores the state that a job needs to resume after its process has died.
//
// A checkpoint is taken at a barrier, which is a point between two batches:
//
//   sources ... |n| ... operators ... |n| ... sinks     positions, state, and the rows since n-1
//
// The sinks write those rows once the checkpoint is complete. After a restart they write them
// again, in a way that creates no duplicates (for example, with the same sequence numbers). So each
// row appears exactly once, no matter when the process dies.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/metrics/load_metrics.h"

namespace quorate::stream {

// CheckpointName: the name of a checkpoint file. It encodes which other files the checkpoint needs,
// so old files can be deleted without reading any.
//
//   12-9          attempt 12, checkpoint 9, which needs no other file
//   12-9-4        checkpoint 9 is incremental, based on the full state in checkpoint 4
//   12-6-4-part   checkpoint 6 is based on checkpoint 4; "part": later checkpoints need this file
//   12-6-part     checkpoint 6 with its full state, made by compacting the files from 4 to 6
//
// An attempt is one execution of the job by a worker. A job that runs locally has no attempt
// number, and its file names begin with the word `checkpoint` instead.
struct CheckpointName {
  uint64_t attempt = 0;
  uint64_t number = 0;
  // An incremental checkpoint saves only changes. This is the number of the earlier checkpoint with
  // the full state that it builds on; 0 if this file has the full state.
  uint64_t base_number = 0;
  bool is_chain_file = false;

  [[nodiscard]] std::string text() const;
  [[nodiscard]] static std::optional<CheckpointName> parse(std::string_view text);
  bool operator==(const CheckpointName&) const = default;
};

// Returns those of `files` that can be deleted, because no checkpoint in `kept` depends on them.
// `attempt` numbers the caller's execution of the job. Files of later attempts are never returned,
// because the caller cannot know which of them are still needed.
[[nodiscard]] std::vector<std::string> obsolete_files(const std::vector<std::string>& files,
                                                      const std::vector<std::string>& kept,
                                                      uint64_t attempt);

// Returns the contents of a checkpoint file: the CRC32C of the bytes, followed by the bytes.
[[nodiscard]] std::string framed_checkpoint(std::string_view bytes);
// Verifies and strips the checksum. `name` is used in the error message.
[[nodiscard]] Result<std::string> unframed_checkpoint(std::string_view framed,
                                                      const std::string& name);

// The suffix of a file while it is being written.
inline constexpr std::string_view kTempFileSuffix = ".draft";
// Writes the file atomically and durably.
[[nodiscard]] Status write_checkpoint_file(const std::string& path, std::string_view bytes);
// A missing file is reported as kUnavailable, because its disk may just not be mounted yet.
[[nodiscard]] Result<std::string> read_checkpoint_file(const std::string& path);

struct StoredCheckpoint {
  CheckpointName name = {};
  std::string bytes = {};
  // Reads the file of an earlier checkpoint, by name. An incremental checkpoint needs such files
  // for the rest of its state. The function is set only in a checkpoint that was loaded.
  std::function<Result<std::string>(const std::string& name)> read_file = {};
  // True if the checkpoint's files belong to another job. New checkpoints must not depend on them.
  bool is_from_other_job = false;
  // The remaining fields describe the job's progress. They are used only for monitoring.
  uint64_t rows = 0;
  // The lowest watermark of all tables, in microseconds since 1970; 0 if there is none yet.
  int64_t event_time = 0;
  std::string slowest_table = {};                       // the table with the lowest watermark
  std::map<std::string, uint64_t> rows_by_source = {};  // rows read from each table
  DroppedRowCounts dropped_rows = {};
  LoadMetrics load = {};
};

class CheckpointStorage {
 public:
  virtual ~CheckpointStorage() = default;
  // Returns the number of this attempt (one execution of the job by a worker), which becomes part
  // of checkpoint names. It is 0 for a job on a single machine.
  [[nodiscard]] virtual uint64_t attempt() const { return 0; }
  // A checkpoint is taken early when the sinks buffer more bytes than this.
  [[nodiscard]] virtual size_t buffered_bytes_max() const { return 64 << 20; }
  // Returns the newest complete checkpoint, or nullopt if the job starts from scratch.
  [[nodiscard]] virtual Result<std::optional<StoredCheckpoint>> newest() = 0;
  // Compaction uses read() and write() to merge several checkpoint files into one. Both may run
  // concurrently with commit(). By default both fail, which suits a store that has no files. A
  // job with such a store cannot compact, so it saves its full state from time to time.
  [[nodiscard]] virtual Result<std::string> read(const std::string&) const {
    return Status(Code::kNotFound, "this checkpoint store does not support files");
  }
  [[nodiscard]] virtual Status write(const CheckpointName&, std::string_view) {
    return Status(Code::kUnavailable, "this checkpoint store does not support files");
  }
  // Commits the checkpoint durably, so that a restart resumes from it. Called from a background
  // thread, one call at a time.
  [[nodiscard]] virtual Status commit(const StoredCheckpoint& checkpoint) = 0;
};

// Opens a local directory as a store, and creates it if needed. Only one process can use it at a
// time.
[[nodiscard]] Result<std::unique_ptr<CheckpointStorage>> open_checkpoints(
    const std::string& directory);

}  // namespace quorate::stream
