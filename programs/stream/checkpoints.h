// SPDX-License-Identifier: Apache-2.0
// Checkpoints: the storage of the state that a job needs to continue after its process has died.
//
// A checkpoint is taken at a barrier, a moment between two batches:
//
//   sources ... |n| ... operators ... |n| ... sinks     positions, state, and the rows since n-1
//
// When it is complete, the sinks put those rows out. After a restart they do so again, and that
// changes nothing. So a row is there once, whenever the process dies.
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
#include "programs/stream/load.h"

namespace quorate::stream {

// CheckpointName: the name of a checkpoint's file. It says which other files the checkpoint needs,
// so that nobody has to read it before old files are deleted.
//
//   12-9          attempt 12, checkpoint 9, which needs no other file
//   12-9-4        its state begins in the file of checkpoint 4
//   12-6-4-part   likewise, and later checkpoints need this file
//   12-6-part     the same state, after all files from 4 to 6 were joined
//
// On a single machine, where a job has one attempt at a time, `checkpoint` stands for its number.

struct CheckpointName {
  uint64_t attempt = 0;
  uint64_t number = 0;
  uint64_t first = 0;  // the checkpoint whose file begins the state; 0: this one
  bool is_part = false;

  [[nodiscard]] std::string text() const;
  [[nodiscard]] static std::optional<CheckpointName> parse(std::string_view text);
  bool operator==(const CheckpointName&) const = default;
};

// Returns the files that none of the `kept` ones needs, for an attempt that may delete them. It
// knows nothing of later attempts, so it leaves their files alone.
[[nodiscard]] std::vector<std::string> needless_files(const std::vector<std::string>& files,
                                                      const std::vector<std::string>& kept,
                                                      uint64_t attempt);

// The file of a checkpoint: CRC32C of the rest, then the rest.

[[nodiscard]] std::string framed_checkpoint(std::string_view bytes);
// Fails if the bytes are not whole. `name`: how the error calls them.
[[nodiscard]] Result<std::string> unframed_checkpoint(std::string_view framed,
                                                      const std::string& name);

// This follows the name of a file until the file is whole.
inline constexpr std::string_view kDraft = ".draft";
// When it returns, the file is whole and on the disk.
[[nodiscard]] Status write_checkpoint_file(const std::string& path, std::string_view bytes);
// Fails with unavailable if there is no such file here: a disk may not be mounted.
[[nodiscard]] Result<std::string> read_checkpoint_file(const std::string& path);

struct Checkpoint {
  CheckpointName name = {};
  std::string bytes = {};
  // Returns the bytes of an earlier checkpoint that this one needs. Only if this one was read.
  std::function<Result<std::string>(const std::string& name)> read = {};
  // Later checkpoints cannot need its files, since those belong to another job.
  bool is_foreign = false;
  // How far the job is there, for people.
  uint64_t rows = 0;
  int64_t event_time = 0;                        // microseconds since 1970; 0: there is none
  std::string slowest = {};                      // the table whose time that is
  std::map<std::string, uint64_t> sources = {};  // rows of each table that were read
  Losses losses = {};
  Load load = {};
};

class Checkpoints {
 public:
  virtual ~Checkpoints() = default;
  // For the names of checkpoints.
  [[nodiscard]] virtual uint64_t attempt() const { return 0; }
  // A checkpoint is taken early when the sinks hold more than this.
  [[nodiscard]] virtual size_t held_bytes_max() const { return 64 << 20; }
  // The newest complete one; none: the job begins.
  [[nodiscard]] virtual Result<std::optional<Checkpoint>> newest() = 0;
  // The files of complete checkpoints, for a job that joins them. Another thread than that of
  // complete() may call both. Without files, the job saves its whole state now and then.
  [[nodiscard]] virtual Result<std::string> read(const std::string&) const {
    return Status(Code::kNotFound, "there are no files");
  }
  [[nodiscard]] virtual Status write(const CheckpointName&, std::string_view) {
    return Status(Code::kUnavailable, "there are no files");
  }
  // When this returns, the checkpoint is complete for good, and a restart begins there. Called from
  // a thread of its own, one call at a time.
  [[nodiscard]] virtual Status complete(const Checkpoint& checkpoint) = 0;
};

// A directory of this machine, which one process at a time may use. It is made if it is not there.
[[nodiscard]] Result<std::unique_ptr<Checkpoints>> open_checkpoints(const std::string& directory);

}  // namespace quorate::stream
