// SPDX-License-Identifier: Apache-2.0
// OutputStore: stores the complete output of this worker's tasks in files.
//
// The cluster keeps only the beginning and the end of an output. The complete output stays here
// until the size limit is reached; then the oldest files are removed.
//
// One thread writes; other threads may read concurrently. Each run has a secret key, which is part
// of the names of its files, so only a client that knows the key can read them.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "programs/runner/child.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {

class OutputStore {
 public:
  OutputStore(std::string folder, uint64_t bytes_max);

  // Starts recording the output of a batch of tasks that run in one process. `batch` is its ID,
  // such as "3-4711". `key` is the secret that a client needs to read the output. With
  // `has_frames`, each write is prefixed with frame_header(), so that the reader can separate
  // stdout from stderr.
  void open(const std::string& batch, const std::string& key, bool has_frames);
  void write(const std::string& batch, runner::StdStreamKind stream, std::string_view bytes);
  void close(const std::string& batch);
  // Returns the secret key of the run, or "" if this worker has no output of that run.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Returns how many bytes of output the job with the ID `batch` has written; 0 after close().
  [[nodiscard]] uint64_t size(const std::string& batch) const;

  struct OutputChunk {
    std::string bytes;  // empty if nothing arrived in time
    bool is_last = false;
  };
  // Reads from offset `from`, waiting briefly for new bytes. Returns nullopt if there is no such
  // output.
  [[nodiscard]] std::optional<OutputChunk> read(const std::string& batch, const std::string& key,
                                                uint64_t from);

 private:
  struct OpenOutput {
    std::string path;
    system::Descriptor file = {};
    bool has_frames = false;
    uint64_t payload_bytes = 0;  // bytes from the processes, without frame headers
    uint64_t size = 0;           // size of the file
    // Set once a write was dropped (size limit or full disk). All later writes are then dropped
    // too, so that the file has no gap.
    bool is_truncated = false;
  };

  [[nodiscard]] std::string path_of(const std::string& batch, const std::string& key) const;
  void enforce_size_limit();

  const std::string folder_;
  const uint64_t bytes_max_;
  uint64_t bytes_since_cleanup_ = 0;  // bytes added since the last enforce_size_limit()
  mutable std::mutex mutex_;          // guards everything below
  std::condition_variable changed_;
  std::map<std::string, OpenOutput> open_outputs_;
};

// Returns a 5-byte frame header: 1 for stdout or 2 for stderr, then the size in little-endian
// order.
[[nodiscard]] std::string frame_header(runner::StdStreamKind stream, size_t size);

// Removes the least recently modified files of `folder` until the rest total at most `bytes_max`.
// `in_use` lists the files that must be kept, by name without the extension.
void remove_oldest_files(const std::string& folder, uint64_t bytes_max,
                         const std::set<std::string>& in_use = {});

}  // namespace quorate::worker
