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

#include "base/status.h"
#include "programs/stream/checkpoint_name.h"
#include "programs/stream/load.h"

namespace quorate::stream {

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
