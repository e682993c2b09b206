// SPDX-License-Identifier: Apache-2.0
// The state of a job of the cluster as files that any tool reads.
#pragma once

#include <string>

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

struct ExportOptions {
  std::string job = {};
  std::string savepoint = {};  // its number; empty: the newest checkpoint
  std::string directory = {};  // is made if it is not there
};

// Writes the script of the job, and a Parquet file for each operator that keeps something.
[[nodiscard]] Status export_job(const WorkerOptions& cluster, const ExportOptions& options);

}  // namespace quorate::stream
