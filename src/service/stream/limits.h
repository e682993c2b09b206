// SPDX-License-Identifier: Apache-2.0
// The limits of the stream service, each with its unit in its name and its reason above it. They
// extend base/limits.h.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// A script of SQL. It is sent with each assignment.
inline constexpr size_t kStreamScriptBytesMax = 256 * 1024;
// State that is kept in the log itself. A job writes it a few times per second; larger state
// belongs into files.
inline constexpr size_t kStreamStateBytesMax = 256 * 1024;
// The place of a file with state: a path or a URL.
inline constexpr size_t kStreamPlaceBytesMax = 1024;
// The reason of a job's failure, with the line of SQL.
inline constexpr size_t kStreamErrorBytesMax = 4 * 1024;
// Jobs and workers of one group: a list of them is one response.
inline constexpr size_t kStreamJobsMax = 10'000;
inline constexpr size_t kStreamWorkersMax = 1'000;
inline constexpr size_t kStreamSlotsMax = 1'024;
// Threads that read the sources of one job: more than the cores of a large machine.
inline constexpr size_t kStreamParallelMax = 256;
// Tables that one job reads: more than a script of that size can declare.
inline constexpr size_t kStreamSourcesMax = 10'000;
// The name of a step, a partition or a hot key in a worker's report.
inline constexpr size_t kStreamMetricBytesMax = 4 * 1024;
// The steps of a report, its partitions, and the inputs or threads of one step.
inline constexpr size_t kStreamMetricsMax = 1'000;
// All names and numbers of one report together. A record of the table has room for them, and so
// have 1,000 steps that run on as many threads as a job may have.
inline constexpr size_t kStreamReportBytesMax = 2 * 1024 * 1024;
// The newest checkpoints of a job are listed with their costs. That shows a trend.
inline constexpr size_t kStreamCheckpointsListedMax = 20;
// All that the stream machine of a group keeps: it must fit memory and a snapshot.
inline constexpr uint64_t kStreamBytesMax = uint64_t{1024} * 1024 * 1024;
// Each savepoint may have as much state as the job.
inline constexpr size_t kStreamSavepointsMax = 16;

}  // namespace quorate::limits
