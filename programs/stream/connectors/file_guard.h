// SPDX-License-Identifier: Apache-2.0
// FileGuard: keeps earlier attempts of a job away from a file on a disk that machines share.
//
// An attempt may be suspended, and wake up when another worker has continued its job. It must not
// write or truncate the file any more. So the attempt that has opened the file last owns it:
//
//   out.json         the file
//   out.json.owner   names the owner; an attempt locks it, reads the name, writes to the file,
//   unlocks
//
// The lock makes sure that nobody else becomes the owner between the look and the write.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/status.h"

namespace quorate::stream {

// Attempt: a process that runs a job, and perhaps not the only one.
struct Attempt {
  std::string name = {};  // another text for each
  // Fails with lease_lost if another attempt has the job now.
  std::function<Status()> check = {};
};

class FileGuard {
 public:
  // Makes this attempt the owner of the file, unless it has lost the job.
  [[nodiscard]] static Result<std::unique_ptr<FileGuard>> claim(const std::string& path,
                                                                const Attempt& attempt);

  // Runs the function if the file still belongs to this attempt.
  [[nodiscard]] Status write(const std::function<Status()>& function) const;

 private:
  FileGuard(std::string path, Attempt attempt)
      : path_(std::move(path)), attempt_(std::move(attempt)) {}

  const std::string path_;  // of the file that names the owner
  const Attempt attempt_;
};

}  // namespace quorate::stream
