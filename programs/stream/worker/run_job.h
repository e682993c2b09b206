// SPDX-License-Identifier: Apache-2.0
// The process of one job: a worker starts it, and ends it by a signal.
#pragma once

#include <string>

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// Reads an assignment from standard input, which is a socket to the worker: its size, then its
// bytes. Runs the job and tells the cluster how it ended. The exit code of the process: 0 if the
// cluster knows.
[[nodiscard]] int run_assigned_job();

// The state of a job of the cluster as files that any tool reads.

struct ExportOptions {
  std::string job = {};
  std::string savepoint = {};  // its number; empty: the newest checkpoint
  std::string directory = {};  // is made if it is not there
};

// Writes the script of the job, and a Parquet file for each operator that keeps something.
[[nodiscard]] Status export_job(const WorkerOptions& cluster, const ExportOptions& options);

}  // namespace quorate::stream
