// SPDX-License-Identifier: Apache-2.0
// The checkpoints of a job in a cluster. Small ones are stored in the Raft log, and larger ones in
// files that all workers can reach. In both cases, a checkpoint is committed only once a log entry
// records it.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/checkpoint/checkpoint_storage.h"
#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/worker/s3_bucket.h"

namespace quorate::stream {

// CheckpointFileStore: checkpoint files in a directory that all workers share, or in S3.
class CheckpointFileStore {
 public:
  // `root` is a directory or a URL s3://bucket/folder. The other functions take full paths that
  // start with it.
  explicit CheckpointFileStore(const std::string& root);

  // Writes the file atomically and durably.
  [[nodiscard]] Status write(const std::string& path, std::string_view bytes);
  [[nodiscard]] Result<std::string> read(const std::string& path);
  // list() and remove() are best effort: they ignore errors.
  [[nodiscard]] std::vector<std::string> list(const std::string& folder);
  void remove(const std::string& path);

 private:
  std::unique_ptr<s3::S3Bucket> bucket_;  // null for a directory
};

// Loads a checkpoint that the cluster has recorded. A small checkpoint is passed directly in
// `state`. A large checkpoint is read from the file at the path `path`.
[[nodiscard]] Result<StoredCheckpoint> read_checkpoint(uint64_t number, const std::string& path,
                                                       const std::string& state);

// `client` and `assignment` must outlive the returned object.
[[nodiscard]] std::unique_ptr<CheckpointStorage> cluster_checkpoints(Client& client,
                                                                     const Assignment& assignment);

}  // namespace quorate::stream
