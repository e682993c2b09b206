// SPDX-License-Identifier: Apache-2.0
// The limits of the stream service. Limits that several folders share are in base/limits.h.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The maximum size of a job's SQL script. The script is sent with each assignment to a worker.
inline constexpr size_t kStreamScriptBytesMax = 256 * 1024;
// The maximum size of checkpoint state that is stored in the Raft log itself. A job writes its
// state several times per second, so larger state must go into files.
inline constexpr size_t kStreamStateBytesMax = 256 * 1024;
// The maximum length of the path or URL of a state file.
inline constexpr size_t kStreamLocationBytesMax = 1024;
// The maximum length of the error message of a failed job, including the quoted line of SQL.
inline constexpr size_t kStreamErrorBytesMax = 4 * 1024;
// The maximum numbers of jobs and workers in a group. The full lists must fit into one response.
inline constexpr size_t kStreamJobsMax = 10'000;
inline constexpr size_t kStreamWorkersMax = 1'000;
inline constexpr size_t kStreamSlotsMax = 1'024;
// The maximum number of threads that read the sources of one job. It is more than the number of
// cores of a large machine.
inline constexpr size_t kStreamParallelismMax = 256;
// The maximum number of tables that one job reads. No real job reaches it, because a script that
// declares so many tables would exceed kStreamScriptBytesMax.
inline constexpr size_t kStreamSourcesMax = 10'000;
// The maximum size of the table names in a job's metrics (JobLoadMetrics::name_bytes()), which a
// node decodes for all jobs every second. The Api checks it, because older log entries may exceed
// it.
inline constexpr size_t kStreamLoadBytesMax = 4 * 1024;
// Once a group's list of jobs has this size, further jobs are listed without their table names, and
// with only the beginning of their error.
inline constexpr size_t kStreamListDetailsBytesMax = 1024 * 1024;
// The maximum length of a string in a job's metrics: an operator name, a partition name or a hot
// key.
inline constexpr size_t kStreamMetricBytesMax = 4 * 1024;
// The maximum length of the name of the step that a stalled job waits for. It is in the list of all
// jobs, and in a label of a metric.
inline constexpr size_t kStreamStalledOnBytesMax = 256;
// The maximum length of each list in the metrics of a job: its operators, its partitions, and the
// inputs or threads of one operator.
inline constexpr size_t kStreamMetricsMax = 1'000;
// The maximum total size of the metrics that a worker reports for one job. The limit is small
// enough for one table record, and large enough for 1,000 operators with the maximum thread count.
inline constexpr size_t kStreamReportBytesMax = 2 * 1024 * 1024;
// The number of recent checkpoints whose size and duration are kept per job: enough to show a
// trend.
inline constexpr size_t kStreamCheckpointsListedMax = 20;
// The maximum total size of the stream service's state in one Raft group. That state must fit into
// memory and into a snapshot.
inline constexpr uint64_t kStreamBytesMax = uint64_t{1024} * 1024 * 1024;
// The maximum number of savepoints of a job. It is small because each is a full copy of a
// checkpoint.
inline constexpr size_t kStreamSavepointsMax = 16;

}  // namespace quorate::limits
