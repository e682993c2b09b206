// SPDX-License-Identifier: Apache-2.0
// Outputs: everything that the tasks of this worker have written, in files.
//
// The cluster keeps the beginning and the end of an output. The whole is here, until the files of
// all tasks together need more room than they may have; then the oldest are removed.
//
// One thread writes; others read, also while a task runs. The name of a file contains the key of
// its run, so only a client that knows the key finds it.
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

namespace quorate::worker {

class Outputs {
 public:
  Outputs(std::string folder, uint64_t bytes_max);

  // `batch`: "3-4711". With `has_frames`, each piece has a head, which tells the stream and the
  // size: see frame_head().
  void open(const std::string& batch, const std::string& key, bool has_frames);
  void write(const std::string& batch, runner::Stream stream, std::string_view bytes);
  void close(const std::string& batch);
  // Returns the key of a run with outputs here, or nothing.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Returns how many bytes its processes have written so far.
  [[nodiscard]] uint64_t size(const std::string& batch) const;

  struct Piece {
    std::string bytes;  // empty: nothing new within a short time
    bool is_last = false;
  };
  // Waits a little for bytes from position `from` on. Nothing if there is no such output.
  [[nodiscard]] std::optional<Piece> read(const std::string& batch, const std::string& key,
                                          uint64_t from);

 private:
  struct Open {
    std::string path;
    runner::Descriptor file = {};
    bool has_frames = false;
    uint64_t written = 0;  // by the processes, without heads
    uint64_t size = 0;     // of the file
    bool is_cut = false;   // what comes is left out, so that the file has no gap
  };

  [[nodiscard]] std::string path_of(const std::string& batch, const std::string& key) const;
  void make_room();

  const std::string folder_;
  const uint64_t bytes_max_;
  uint64_t closed_bytes_ = 0;  // since the last look at the folder
  mutable std::mutex mutex_;   // of everything below
  std::condition_variable changed_;
  std::map<std::string, Open> open_;
};

// Five bytes: 1 for the standard output or 2 for the standard error, and the size of the piece, the
// lowest byte first.
[[nodiscard]] std::string frame_head(runner::Stream stream, size_t size);

// Folders with a limited size, from which the oldest files are removed.

// Removes the files of a folder that were not changed for the longest time, until the others have
// at most `bytes_max` together. Files stay if their name, up to a dot, is in `used`.
void remove_oldest(const std::string& folder, uint64_t bytes_max,
                   const std::set<std::string>& used = {});

}  // namespace quorate::worker
