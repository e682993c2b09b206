// SPDX-License-Identifier: Apache-2.0
// The limits of the stream service, each with its unit in its name and its reason above it. They
// extend base/limits.h.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The SQL script of a job. It is sent with each assignment.
inline constexpr size_t kStreamScriptBytesMax = 256 * 1024;
// Checkpoint state that is stored in the log itself. A job writes it several times per second, so
// larger state must go into files.
inline constexpr size_t kStreamStateBytesMax = 256 * 1024;
// The location of a state file: a path or a URL.
inline constexpr size_t kStreamPlaceBytesMax = 1024;
// The error message of a failed job, including the line of SQL.
inline constexpr size_t kStreamErrorBytesMax = 4 * 1024;
// Jobs and workers per group. The full list must fit into one response.
inline constexpr size_t kStreamJobsMax = 10'000;
inline constexpr size_t kStreamWorkersMax = 1'000;
inline constexpr size_t kStreamSlotsMax = 1'024;
// Threads that read the sources of one job: more than the cores of a large machine.
inline constexpr size_t kStreamParallelMax = 256;
// Tables that one job reads: more than a script of the maximum size can declare.
inline constexpr size_t kStreamSourcesMax = 10'000;
// The name of a step, a partition or a hot key in a worker's report.
inline constexpr size_t kStreamMetricBytesMax = 4 * 1024;
// The steps of a report, its partitions, and the inputs or threads of one step.
inline constexpr size_t kStreamMetricsMax = 1'000;
// The total size of one report. It fits into a table record, and is enough for 1,000 steps with the
// maximum number of threads.
inline constexpr size_t kStreamReportBytesMax = 2 * 1024 * 1024;
// Recent checkpoints that a report lists with their size and duration: enough to show a trend.
inline constexpr size_t kStreamCheckpointsListedMax = 20;
// The total state of the stream machine of a group, which must fit into memory and into a snapshot.
inline constexpr uint64_t kStreamBytesMax = uint64_t{1024} * 1024 * 1024;
// Each savepoint may have as much state as the job.
inline constexpr size_t kStreamSavepointsMax = 16;

}  // namespace quorate::limits
