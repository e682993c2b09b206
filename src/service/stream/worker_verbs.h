// SPDX-License-Identifier: Apache-2.0
// The requests (verbs) that workers send to the cluster. A worker is a process that runs stream
// jobs. A worker does three things in parallel:
//
//   take      waits for a job while it has a free slot
//   beat      a heartbeat, several times per lease; the response lists the jobs it should run
//   complete  commits a checkpoint. Once this entry is in the log, a restart begins from that
//             checkpoint, and the worker emits the output rows that it held back until the commit
//
// If a worker's lease expires without a heartbeat, the worker is considered lost, and other workers
// take over its jobs with new fencing tokens. Any later request of the old worker about these jobs
// is rejected.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/stream/answers.h"
#include "service/stream/job_verbs.h"
#include "service/stream/limits.h"
#include "service/stream/report.h"
#include "verb/rules.h"

namespace quorate::service::stream {

inline constexpr Rule kWorkerName = {
    .min = 1,
    .max = limits::kNameBytesMax,
    .text = "Name of the worker. It must be unique for each process, such as host-pid.",
    .example = R"("host-4711")"};
inline constexpr Rule kAssignedJob = {
    .min = 1, .max = limits::kNameBytesMax, .text = "Name of the job.", .example = R"("clicks")"};
inline constexpr Rule kToken = {
    .min = 1,
    .text = "Fencing token of the assignment, from the response to `take`.",
    .example = "4711"};

// The format level that added ReportHealth, and from which only progress resets a job's failures.
inline constexpr uint8_t kHealthLevel = 3;

struct EndAttempt;

struct LeaseJobs {
  using Answer = LeasedJobs;
  static constexpr Verb kVerb = {.name = "take",
                                 .text = "Get a job to run. If there is none, wait for one.",
                                 .rights = kWorkerRights,
                                 .http = "POST /v1/stream-workers/{worker...}/take",
                                 .reply_field = "jobs",
                                 .version = 1,
                                 .levels = {0, kStoppingLevel},
                                 .hooks = {.is_empty = true, .undo = true},
                                 .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kSlots = {.min = 1,
                                  .max = limits::kStreamSlotsMax,
                                  .text = "How many jobs the worker runs at a time (default: 1).",
                                  .example = "2"};
  static constexpr Rule kLease = {
      .min = 100,
      .max = 3'600'000,
      .text = "The worker expires after this time without a heartbeat (default: 1s).",
      .example = R"("1s")"};
  static constexpr Rule kCanStop = {.text = "The worker also takes jobs that are stopping.",
                                    .since = 1};
  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  uint64_t slots = 1;
  Duration lease = Duration::seconds(1);
  bool can_stop = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("slots", self.slots, kSlots);
    io("lease", self.lease, kLease);
    io("can_stop", self.can_stop, kCanStop);
  }
  [[nodiscard]] static bool is_empty(const LeasedJobs& answer) { return answer.jobs.empty(); }
  [[nodiscard]] inline EndAttempt undo(const LeasedJobs& answer) const;
  bool operator==(const LeaseJobs&) const = default;
};

// Commits a checkpoint. It is idempotent, and fails with lease_lost if the job was reassigned or
// has ended. As an exception, the last worker of a job in Flink may still commit a savepoint after
// the job was cancelled by force, or before kStoppingLevel.
struct CommitCheckpoint {
  using Answer = CommitResult;
  static constexpr Verb kVerb = {.name = "complete",
                                 .text =
                                     "Commit a checkpoint, from which a restart will begin. "
                                     "The response lists the files that are still needed.",
                                 .rights = kWorkerRights,
                                 .http = "POST /v1/stream-workers/{worker...}/complete",
                                 .reply_field = "keep",
                                 .version = 1,
                                 .levels = {0, kStoppingLevel},
                                 .hooks = {.error = true},
                                 .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kNumber = {
      .min = 1,
      .text = "Number of the checkpoint: one more than the previous one.",
      .example = "3"};
  static constexpr Rule kLocation = {.max = limits::kStreamLocationBytesMax,
                                     .text = "Where the job's state is stored, if not in `state`."};
  static constexpr Rule kState = {.max = limits::kStreamStateBytesMax,
                                  .text = "The job's state; with `place`, a description of it."};
  static constexpr Rule kBytes = {.text = "Size of the state in bytes."};
  static constexpr Rule kRows = {.text = "Rows read so far."};
  static constexpr Rule kEventTime = {.text = "Event time reached, in microseconds since 1970."};
  static constexpr Rule kSteps = {
      .max = limits::kStreamMetricsMax,
      .text =
          "The operators of the job. `inputs` lists the upstream operators by their index in this "
          "list. `busy` is the load of each thread in percent. `hot_share` is the percentage of "
          "rows with the key `hot_key`. If the list is omitted, the previous one is kept.",
      .example = R"([{"name":"group by page","inputs":[0],"rows_per_second":37105,)"
                 R"("busy":[40,38],"hot_key":"home","hot_share":31}])",
      .resp_name = "step"};
  static constexpr Rule kPartitions = {
      .max = limits::kStreamMetricsMax,
      .text =
          "The partitions that the job reads, the slowest first. `event_time` is in microseconds "
          "since 1970, and `lag` is the number of unread rows.",
      .example = R"([{"name":"visits/3","event_time":1766431906000000,"lag":120}])",
      .resp_name = "partition"};
  static constexpr Rule kIsIncremental = {.text = "The checkpoint is incremental."};
  static constexpr Rule kUrl = {.max = limits::kStreamLocationBytesMax,
                                .text = "For a job in Flink: its page in Flink's web interface."};
  static constexpr Rule kRowsPerSecond = {
      .text = "For a job in Flink: the rows that it reads per second."};
  static constexpr Rule kLastError = {
      .max = limits::kStreamErrorBytesMax,
      .text = "For a job in Flink: the last error after which Flink restarted it."};
  static constexpr Rule kFailures = {.text = "For a job in Flink: its consecutive failures there.",
                                     .since = 1};
  static constexpr Rule kStatusOnly = {
      .text = "For a job in Flink: it has completed no checkpoint there since the last request.",
      .since = 1};

  struct PartitionLag {
    std::string_view name = {};
    uint64_t event_time = 0;
    uint64_t lag = 0;
    static void fields(auto& self, auto& io) {
      io("name", self.name, kMetricName);
      io("event_time", self.event_time);
      io("lag", self.lag);
    }
    bool operator==(const PartitionLag&) const = default;
  };

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  std::string_view job = {};
  Token token = {};
  uint64_t number = 0;
  std::string_view location = {};
  std::string_view state = {};
  uint64_t bytes = 0;
  uint64_t rows = 0;
  uint64_t event_time = 0;
  JobLoadMetrics load = {};
  std::vector<JobReport::StepReport> steps = {};
  std::vector<PartitionLag> partitions = {};
  bool is_incremental = false;
  std::string_view url = {};
  uint64_t rows_per_second = 0;
  std::string_view last_error = {};
  uint64_t failures = 0;
  bool is_status_only = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("job", self.job, kAssignedJob);
    io("token", self.token, kToken);
    io("number", self.number, kNumber);
    io("place", self.location, kLocation);
    io("state", self.state, kState);
    io("bytes", self.bytes, kBytes);
    io("rows", self.rows, kRows);
    io("event_time", self.event_time, kEventTime);
    io("", self.load);
    io("steps", self.steps, kSteps);
    io("partitions", self.partitions, kPartitions);
    io("changes", self.is_incremental, kIsIncremental);
    io("url", self.url, kUrl);
    io("rate", self.rows_per_second, kRowsPerSecond);
    io("last_error", self.last_error, kLastError);
    io("failures", self.failures, kFailures);
    io("status_only", self.is_status_only, kStatusOnly);
  }
  // A worker reports the job's metrics with each checkpoint. This estimates their encoded size,
  // which is limited. A percentage takes one byte, a step index up to two bytes, and any other
  // number up to ten.
  [[nodiscard]] size_t report_bytes() const {
    size_t size = load.slowest_source.size() + url.size() + last_error.size();
    for (const SourceRowCount& source : load.sources) {
      size += source.name.size() + 10;
    }
    for (const JobReport::StepReport& step : steps) {
      size += step.name.size() + step.hot_key.size() + step.busy_percent.size() +
              2 * step.inputs.size() + 11;
    }
    for (const PartitionLag& partition : partitions) {
      size += partition.name.size() + 20;
    }
    return size;
  }
  [[nodiscard]] FieldError error() const {
    if (report_bytes() > limits::kStreamReportBytesMax) {
      return FieldError{Code::kTooLarge,
                        "the sources, steps, partitions and hot keys of a job must have at most 2 "
                        "MiB together"};
    }
    return FieldError();
  }
  bool operator==(const CommitCheckpoint&) const = default;
};

// Replaces the JobHealth of a running job.
struct ReportHealth {
  using Answer = JobEndResult;
  static constexpr Verb kVerb = {
      .name = "report",
      .text = "Report whether a running job is stalled, and the latency of its records.",
      .rights = kWorkerRights,
      .http = "POST /v1/stream-workers/{worker...}/report",
      .reply_field = "state",
      .levels = {kHealthLevel},
      .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kStalledOn = {
      .max = limits::kStreamStalledOnBytesMax,
      .text = "If the job makes no progress: the step that it waits for.",
      .example = R"("the sink alerts")"};
  static constexpr Rule kLatency = {
      .text = "A percentile of the time from when a record was sent until its rows were written.",
      .example = R"("120ms")"};
  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  std::string_view job = {};
  Token token = {};
  std::string_view stalled_on = {};
  Duration latency_p50 = {};
  Duration latency_p95 = {};
  Duration latency_p99 = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("job", self.job, kAssignedJob);
    io("token", self.token, kToken);
    io("stalled_on", self.stalled_on, kStalledOn);
    io("latency_p50", self.latency_p50, kLatency);
    io("latency_p95", self.latency_p95, kLatency);
    io("latency_p99", self.latency_p99, kLatency);
  }
  bool operator==(const ReportHealth&) const = default;
};

struct EndAttempt {
  using Answer = JobEndResult;
  static constexpr Verb kVerb = {
      .name = "end",
      .text = "Report the outcome of an attempt to run a job. Returns the job's new state.",
      .rights = kWorkerRights,
      .http = "POST /v1/stream-workers/{worker...}/end",
      .reply_field = "state",
      .version = 1,
      .levels = {0, kEditLevel},
      .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kOutcome = {
      .text =
          "How the attempt ended: finished, broken (transient error; the job is retried), fatal "
          "(permanent error), returned (the worker hands the job back) or full (a sink is full; "
          "the job is retried until there is room).",
      .example = R"("finished")"};
  static constexpr Rule kError = {.max = limits::kStreamErrorBytesMax,
                                  .text = "The error message."};
  static constexpr Rule kRefused = {
      .text = "With fatal: the script cannot continue from the checkpoint, so restore the old one.",
      .since = 1};
  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  std::string_view job = {};
  Token token = {};
  AttemptOutcome outcome = AttemptOutcome::kFinished;
  std::string_view error = {};
  bool is_refused = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("job", self.job, kAssignedJob);
    io("token", self.token, kToken);
    io("outcome", self.outcome, kOutcome);
    io("error", self.error, kError);
    io("refused", self.is_refused, kRefused);
  }
  bool operator==(const EndAttempt&) const = default;
};

inline EndAttempt LeaseJobs::undo(const LeasedJobs& answer) const {
  const Assignment& assignment = answer.jobs.front();
  return {.worker = worker,
          .pool = pool,
          .job = assignment.job,
          .token = assignment.token,
          .outcome = AttemptOutcome::kReturned};
}

// Unregisters a worker. Other workers take over its jobs at once.
struct Leave {
  using Answer = LeaveResult;
  static constexpr Verb kVerb = {.name = "leave",
                                 .text = "Unregister a worker. Other workers take over its jobs.",
                                 .rights = kWorkerRights,
                                 .http = "DELETE /v1/stream-workers/{worker...}",
                                 .reply_field = "jobs",
                                 .audience = verb::Audience::kOwnPrograms};
  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
  }
  bool operator==(const Leave&) const = default;
};

// A worker's heartbeat. The leader records it in memory, not in the Raft log. It fails with
// not_found if the worker's lease has expired, in which case the worker has lost its jobs.
struct Heartbeat {
  using Answer = HeartbeatResult;
  static constexpr Verb kVerb = {
      .name = "beat",
      .text = "Send a worker's heartbeat. The response lists the jobs it should run.",
      .rights = kWorkerRights,
      .http = "POST /v1/stream-workers/{worker...}/beat",
      .reply_field = "jobs",
      .is_heartbeat = true,
      .audience = verb::Audience::kOwnPrograms};
  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
  }
  bool operator==(const Heartbeat&) const = default;
};

// The leader proposes this command to handle the timers that are due at or before `through`. It
// renews or expires the leases of workers, and ends the retry backoff of jobs.
struct RunDue {
  using Answer = RunDueResult;
  Stamp through = {};
  std::vector<LiveWorker> live_workers = {};
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("heard", self.live_workers);
  }
  bool operator==(const RunDue&) const = default;
};

}  // namespace quorate::service::stream
