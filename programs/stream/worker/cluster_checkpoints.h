// SPDX-License-Identifier: Apache-2.0
// Checkpoints of a job in a cluster. Small ones are in the log of the cluster, larger ones are
// files of a directory that all workers share. Either way the entry in the log makes them complete.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/checkpoints.h"
#include "programs/stream/worker/assignment.h"
#include "programs/stream/worker/s3_bucket.h"

namespace quorate::stream {

// CheckpointStore: the files of checkpoints, in a directory that all workers share, or in S3.

class CheckpointStore {
 public:
  // A directory, or the URL s3://bucket/folder. Files are named by it and what follows.
  explicit CheckpointStore(const std::string& root);

  // When it returns, the file is whole, and survives the machine.
  [[nodiscard]] Status write(const std::string& place, std::string_view bytes);
  [[nodiscard]] Result<std::string> read(const std::string& place);
  // The names of all files of a folder, and their removal, as far as that works.
  [[nodiscard]] std::vector<std::string> list(const std::string& folder);
  void remove(const std::string& place);

 private:
  std::unique_ptr<s3::Bucket> bucket_;  // none: a directory
};

// Reads a checkpoint as the cluster has it: its state, or the place of its file.
[[nodiscard]] Result<Checkpoint> read_checkpoint(uint64_t number, const std::string& place,
                                                 const std::string& state);

// Both must outlive it.
[[nodiscard]] std::unique_ptr<Checkpoints> cluster_checkpoints(Client& client,
                                                               const Assignment& assignment);

}  // namespace quorate::stream
