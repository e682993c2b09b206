// SPDX-License-Identifier: Apache-2.0
// Runs a job of the cluster in this process, or exports its state. A worker starts one such process
// per job, and stops it with a signal.
#pragma once

#include <string>

#include "programs/stream/connectors/cluster/assignment.h"

namespace quorate::stream {

// Reads a length-prefixed job assignment from standard input, which is a socket to the worker. Runs
// the job and reports the outcome to the cluster. Returns the exit code for this process. A
// non-zero code makes the worker report the job as failed.
[[nodiscard]] int run_assigned_job();

// Options for exporting the state of a job as Parquet files.
struct ExportOptions {
  std::string job = {};
  std::string savepoint = {};  // its number; empty: the newest checkpoint
  std::string directory = {};  // created if it does not exist
};

// Writes the job's script, and a Parquet file for each stateful operator.
[[nodiscard]] Status export_job(const WorkerOptions& worker, const ExportOptions& options);

}  // namespace quorate::stream
