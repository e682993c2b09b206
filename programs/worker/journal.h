// SPDX-License-Identifier: Apache-2.0
// Journal: what a worker has begun, and the results that the cluster has not acknowledged yet. A
// worker that was killed reads it when it starts again.
//
// It is a file of lines, to which every change is appended:
//   format 1              the first line
//   began 3-17-4711
//   result {"attempt":"3-17-4711","verdict":"passed",...}
//   done 3-17-4711        the cluster knows the result, or does not want one
// It survives the end of the process, not that of the machine: after a power cut the cluster misses
// the worker and runs its tasks elsewhere, so waiting for the disk would gain nothing.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/child.h"
#include "programs/worker/calls.h"

namespace quorate::worker {

class Journal {
 public:
  // Reads what an earlier process has left in the file.
  [[nodiscard]] static Result<Journal> open(const std::string& path);

  // Returns the results that the earlier process has not reported. Attempts that it had begun are
  // lost.
  [[nodiscard]] std::vector<tasks::TaskResult> unreported() const;

  void begin(const std::vector<std::string>& attempts);
  void keep(const std::vector<tasks::TaskResult>& results);
  void finish(const std::vector<std::string>& attempts);

 private:
  Journal() = default;
  void take_line(std::string_view line);
  void append(const std::string& lines);
  [[nodiscard]] Status rewrite();

  std::string path_;
  runner::Descriptor file_;
  uint64_t size_ = 0;
  std::map<std::string, std::string> open_;  // by attempt: the result as JSON; empty while it runs
};

}  // namespace quorate::worker
