// SPDX-License-Identifier: Apache-2.0
// CheckpointStore: the files of checkpoints, in a directory that all workers share, or in S3.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/worker/s3_bucket.h"

namespace quorate::stream {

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

}  // namespace quorate::stream
