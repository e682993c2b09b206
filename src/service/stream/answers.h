// SPDX-License-Identifier: Apache-2.0
// The results of the stream service's commands and queries. Their encoding and their JSON form are
// derived from fields() (verb/rules.h).
//
// The string views of a result point into the state machine or, after decoding, into the encoded
// bytes.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "service/stream/limits.h"
#include "service/stream/report.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::stream {

enum class JobState : uint8_t {
  kWaiting = 0,  // the job waits for a worker, or backs off after a failure
  kRunning = 1,
  kFinished = 2,  // the job has read all of its input
  kFailed = 3,    // a permanent error, or too many failures in a row
  kCancelled = 4,
  kStopping = 5,  // the job was cancelled, but may still run in Flink; see JobRecord::is_stopping
};
[[nodiscard]] constexpr bool is_active(JobState state) {
  return state <= JobState::kRunning || state == JobState::kStopping;
}

// How an attempt to run a job has ended.
enum class AttemptOutcome : uint8_t {
  kFinished = 0,
  kTransientError = 1,  // a transient error outside the job: retry
  kFatal = 2,           // an error in the job itself: do not retry
  kReturned = 3,        // the worker did not start the job, or is stopping; not a failure
  kSinkFull = 4,        // a sink is full: retry until it has room
};

}  // namespace quorate::service::stream

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 6> kNamesOf<service::stream::JobState> = {
    "waiting", "running", "finished", "failed", "cancelled", "stopping"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::stream::AttemptOutcome> = {
    "finished", "broken", "fatal", "returned", "full"};
}  // namespace quorate::verb

namespace quorate::service::stream {

// ---- the progress and state of a job, used in both results and records

inline constexpr Rule kOmitIfDefault = {.omit_default = true};

// The number of rows that a job has read from one of its source tables.
struct SourceRowCount {
  static constexpr Rule kTable = {.min = 1, .max = limits::kStreamScriptBytesMax};
  std::string_view name = {};
  uint64_t rows = 0;
  static void fields(auto& self, auto& io) {
    io("name", self.name, kTable);
    io("rows", self.rows);
  }
  bool operator==(const SourceRowCount&) const = default;
};

// The metrics that a worker reports about a job with each checkpoint.
struct JobLoadMetrics {
  static constexpr Rule kLag = {.text = "Rows in the job's sources that have not been read yet.",
                                .example = "0"};
  static constexpr Rule kBusy = {.max = 100,
                                 .text = "CPU usage in percent, averaged over the job's threads.",
                                 .example = "40"};
  static constexpr Rule kBlocked = {
      .max = 100,
      .text = "Percent of the time in which the job waited for its sinks and checkpoints.",
      .example = "2"};
  static constexpr Rule kCheckpointTime = {.text = "Duration of the previous checkpoint.",
                                           .example = R"("12ms")"};
  static constexpr Rule kSlowestSource = {
      .max = limits::kStreamScriptBytesMax,
      .text =
          "The table whose event time is furthest behind. It holds "
          "back the watermark, and so delays the closing of windows.",
      .example = R"("visits")",
      .omit_default = true};
  static constexpr Rule kSources = {
      .max = limits::kStreamSourcesMax,
      .text = "The job's source tables, with the number of rows read from each. At most 4 KiB.",
      .example = R"([{"name":"visits","rows":1000}])",
      .resp_name = "source",
      .omit_default = true};
  static constexpr Rule kLate = {
      .text = "Rows that arrived after their window had closed, or whose event time is NULL.",
      .example = "0"};
  static constexpr Rule kSkipped = {.text = "Lines that could not be read, and were skipped.",
                                    .example = "0"};
  uint64_t lag = 0;
  uint64_t busy_percent = 0;
  uint64_t blocked_percent = 0;
  Duration checkpoint_time = {};
  std::string_view slowest_source = {};
  std::vector<SourceRowCount> sources = {};
  uint64_t late_rows = 0;
  uint64_t skipped_lines = 0;
  // Returns the size of the table names, with 16 more bytes for each source.
  [[nodiscard]] size_t name_bytes() const {
    size_t bytes = slowest_source.size();
    for (const SourceRowCount& source : sources) {
      bytes += source.name.size() + 16;
    }
    return bytes;
  }
  static constexpr void fields(auto& self, auto& io) {
    io("lag", self.lag, kLag);
    io("busy", self.busy_percent, kBusy);
    io("blocked", self.blocked_percent, kBlocked);
    io("checkpoint_time", self.checkpoint_time, kCheckpointTime);
    io("slowest", self.slowest_source, kSlowestSource);
    io("sources", self.sources, kSources);
    io("late", self.late_rows, kLate);
    io("skipped", self.skipped_lines, kSkipped);
  }
  bool operator==(const JobLoadMetrics&) const = default;
};

// Returns true if a job cannot keep up with its sources: it is busy and still lags, or its sinks
// apply backpressure.
[[nodiscard]] constexpr bool is_slow(const JobLoadMetrics& load) {
  return (load.busy_percent >= 90 && load.lag > 0) || load.blocked_percent >= 50;
}

// The progress of a job. This struct is also the storage format, so fields may only be appended.
struct Progress {
  static constexpr Rule kCheckpointAt = {.age_field = "checkpoint_age", .omit_default = true};
  static constexpr Rule kEventTime = {.age_field = "event_time_lag", .omit_default = true};

  uint64_t checkpoint = 0;       // number of the newest complete checkpoint
  uint64_t state_bytes = 0;      // state size of that checkpoint
  Stamp checkpoint_at = {};      // when that checkpoint was completed
  uint64_t rows = 0;             // rows read up to that checkpoint
  Stamp event_time = {};         // event time of the slowest source; zero if unknown
  uint64_t rows_per_second = 0;  // between the last two checkpoints
  JobLoadMetrics load = {};
  static void fields(auto& self, auto& io) {
    io("checkpoint", self.checkpoint);
    io("state_bytes", self.state_bytes);
    io("checkpoint_at", self.checkpoint_at, kCheckpointAt);
    io("rows", self.rows);
    io("event_time", self.event_time, kEventTime);
    io("rows_per_second", self.rows_per_second);
    JobLoadMetrics::fields(self.load, io);
  }
  bool operator==(const Progress&) const = default;
};

// The life-cycle state of a job: its current attempt, worker and failures. This struct is also the
// storage format, so fields may only be appended.
struct JobStatus {
  JobState state = JobState::kWaiting;
  uint64_t attempt = 0;  // number of times the job was assigned to a worker
  Token token = {};      // fencing token of the running attempt
  std::string_view worker = {};
  uint64_t failures = 0;        // consecutive failures
  std::string_view error = {};  // message of the last failure
  Stamp submitted_at = {};
  Stamp started_at = {};
  Stamp ended_at = {};
  Stamp resume_at = {};  // the end of the backoff after a failure
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("attempt", self.attempt);
    io("token", self.token, kOmitIfDefault);
    io("worker", self.worker, kOmitIfDefault);
    io("failures", self.failures);
    io("error", self.error, kOmitIfDefault);
    io("submitted_at", self.submitted_at);
    io("started_at", self.started_at, kOmitIfDefault);
    io("ended_at", self.ended_at, kOmitIfDefault);
    io("resume_at", self.resume_at, kOmitIfDefault);
  }
  bool operator==(const JobStatus&) const = default;
};

// The facts that a running job reports apart from its checkpoints, because a stalled job completes
// none. The fields were appended to records and answers with format level 3.
struct JobHealth {
  static constexpr Rule kAppended = {.since = 1, .omit_default = true};
  std::string_view stalled_on = {};  // the step that a stalled job waits for; empty: not stalled
  Duration latency_p50 = {};         // zero until the job has processed a record
  Duration latency_p95 = {};
  Duration latency_p99 = {};
  static void fields(auto& self, auto& io) {
    io("stalled_on", self.stalled_on, kAppended);
    io("latency_p50", self.latency_p50, kAppended);
    io("latency_p95", self.latency_p95, kAppended);
    io("latency_p99", self.latency_p99, kAppended);
  }
  bool operator==(const JobHealth&) const = default;
};

struct SubmitResult {
  bool created = false;  // false if an identical job already existed
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const SubmitResult&) const = default;
};

struct JobEndResult {
  JobState state = JobState::kCancelled;
  static void fields(auto& self, auto& io) { io("state", self.state); }
  bool operator==(const JobEndResult&) const = default;
};

struct RemoveResult {
  static void fields(auto&, auto&) {}
  struct ClientForm {
    bool removed = true;
    static void fields(auto& self, auto& io) { io("removed", self.removed); }
  };
  [[nodiscard]] ClientForm client_form() const { return {}; }
  bool operator==(const RemoveResult&) const = default;
};

struct RescaleResult {
  uint64_t parallelism = 0;
  static void fields(auto& self, auto& io) { io("parallel", self.parallelism); }
  bool operator==(const RescaleResult&) const = default;
};

struct SavepointResult {
  uint64_t savepoint = 0;
  static void fields(auto& self, auto& io) { io("savepoint", self.savepoint); }
  bool operator==(const SavepointResult&) const = default;
};

// A complete checkpoint of a job. A small state is stored inline in `state`. A large one is in a
// file: `location` is its path or URL, and `state` only describes the steps of the job.
struct Checkpoint {
  static constexpr Rule kOwner = {.internal = true};
  uint64_t number = 0;  // 0: there is none
  std::string_view location = {};
  std::string_view state = {};
  // Empty if this job wrote the state file itself. If this job was started from another job's
  // state, `owner` names the job that wrote the file and is responsible for deleting it.
  std::string_view owner = {};
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("place", self.location, kOmitIfDefault);
    io("state", self.state, kOmitIfDefault);
    io("owner", self.owner, kOwner);
  }
  bool operator==(const Checkpoint&) const = default;
};

// A job that a worker has to run.
struct Assignment {
  static constexpr Rule kDropState = {.since = 1, .omit_default = true};
  std::string_view job = {};
  Token token = {};  // the fencing token: the log index of this assignment
  uint64_t attempt = 0;
  std::string_view script = {};
  Duration interval = {};
  uint64_t parallelism = 1;
  std::string_view runner = {};
  Checkpoint checkpoint = {};
  Stamp submitted_at = {};  // tells this job apart from earlier jobs with the same name
  std::string_view drop_state = {};
  static void fields(auto& self, auto& io) {
    io("job", self.job);
    io("token", self.token);
    io("attempt", self.attempt);
    io("script", self.script);
    io("interval", self.interval);
    io("parallel", self.parallelism);
    io("runner", self.runner, kOmitIfDefault);
    io("checkpoint", self.checkpoint);
    io("submitted_at", self.submitted_at);
    io("drop_state", self.drop_state, kDropState);
  }
  bool operator==(const Assignment&) const = default;
};

struct LeasedJobs {
  static constexpr Verb kInternal = {.name = "leased_jobs", .text = {}, .version = 1};
  std::vector<Assignment> jobs = {};  // at most one
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const LeasedJobs&) const = default;
};

struct CommitResult {
  // The state files that are still needed after this checkpoint. The worker may delete the others.
  std::vector<std::string_view> files_to_keep = {};
  static void fields(auto& self, auto& io) { io("keep", self.files_to_keep); }
  bool operator==(const CommitResult&) const = default;
};

struct LeaveResult {
  uint64_t jobs = 0;
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const LeaveResult&) const = default;
};

// The response to a worker's heartbeat. It lists the jobs that are assigned to the worker. The
// worker must stop any job that is not listed. If a listed job is not running there, the worker
// must give up the assignment by sending EndAttempt with the outcome kReturned.
struct HeartbeatResult {
  static constexpr Verb kInternal = {.name = "heartbeat_result", .text = {}, .version = 1};
  struct Job {
    static constexpr Rule kStopping = {.since = 1, .omit_default = true};
    std::string_view name = {};
    Token token = {};
    bool is_stopping = false;  // the worker must stop the job in Flink, and then report kFinished
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("token", self.token);
      io("stopping", self.is_stopping, kStopping);
    }
    bool operator==(const Job&) const = default;
  };
  std::vector<Job> jobs = {};
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const HeartbeatResult&) const = default;
};

struct JobDetails {
  static constexpr Verb kInternal = {.name = "job_details", .text = {}, .version = 1};
  std::string_view name = {};
  std::string_view pool = {};
  JobStatus job_status = {};
  Progress progress = {};
  std::vector<uint64_t> savepoints = {};
  Duration interval = {};
  uint64_t parallelism = 1;
  std::string_view runner = {};
  std::string_view script = {};
  JobReport report = {};
  uint64_t failures_max = 0;
  JobHealth health = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    JobStatus::fields(self.job_status, io);
    Progress::fields(self.progress, io);
    io("savepoints", self.savepoints);
    io("interval", self.interval);
    io("parallel", self.parallelism);
    io("runner", self.runner, kOmitIfDefault);
    io("script", self.script);
    io("", self.report);
    io("failures_max", self.failures_max);
    JobHealth::fields(self.health, io);
  }
  bool operator==(const JobDetails&) const = default;
};

struct JobPage {
  static constexpr Verb kInternal = {.name = "job_page", .text = {}, .version = 1};
  struct Summary {
    std::string_view name = {};
    std::string_view pool = {};
    JobStatus job_status = {};
    Progress progress = {};
    JobHealth health = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("pool", self.pool);
      JobStatus::fields(self.job_status, io);
      Progress::fields(self.progress, io);
      JobHealth::fields(self.health, io);
    }
    bool operator==(const Summary&) const = default;
  };
  std::vector<Summary> jobs = {};
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const JobPage&) const = default;
};

struct WorkerPage {
  struct Summary {
    std::string_view name = {};
    std::string_view pool = {};
    uint64_t slots = 0;
    uint64_t jobs = 0;  // number of jobs that the worker is running
    Stamp joined_at = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("pool", self.pool);
      io("slots", self.slots);
      io("jobs", self.jobs);
      io("joined_at", self.joined_at);
    }
    bool operator==(const Summary&) const = default;
  };
  std::vector<Summary> workers = {};
  static void fields(auto& self, auto& io) { io("workers", self.workers); }
  bool operator==(const WorkerPage&) const = default;
};

// Event counters since the group was created. This struct is also their storage format.
struct EventCounters {
  static constexpr Rule kCheckpoints = {
      .text = "Checkpoints completed.", .metric = "checkpoints", .is_counter = true};
  static constexpr Rule kFailures = {
      .text = "Attempts that failed.", .metric = "failures", .is_counter = true};
  static constexpr Rule kWorkersLost = {
      .text = "Workers whose lease expired.", .metric = "workers_lost", .is_counter = true};
  uint64_t checkpoints = 0;
  uint64_t failures = 0;
  uint64_t workers_lost = 0;
  static void fields(auto& self, auto& io) {
    io("checkpoints", self.checkpoints, kCheckpoints);
    io("failures", self.failures, kFailures);
    io("workers_lost", self.workers_lost, kWorkersLost);
  }
  bool operator==(const EventCounters&) const = default;
};

// Sums over the whole group, for metrics.
struct JobStats {
  static constexpr Rule kWaiting = {.text = "Jobs that wait for a worker.",
                                    .metric = "waiting_jobs"};
  static constexpr Rule kRunning = {.text = "Jobs that are running.", .metric = "running_jobs"};
  static constexpr Rule kFailed = {.text = "Jobs that failed and are not restarted.",
                                   .metric = "failed_jobs"};
  static constexpr Rule kSlots = {.text = "Total number of job slots of all workers.",
                                  .metric = "slots"};
  static constexpr Rule kSlow = {.text =
                                     "Running jobs that cannot keep up with their sources, because "
                                     "of CPU load or backpressure from their sinks.",
                                 .metric = "slow_jobs"};
  uint64_t waiting = 0;
  uint64_t running = 0;
  uint64_t failed = 0;
  uint64_t slots = 0;
  EventCounters totals = {};
  uint64_t slow = 0;
  static void fields(auto& self, auto& io) {
    io("waiting", self.waiting, kWaiting);
    io("running", self.running, kRunning);
    io("failed", self.failed, kFailed);
    io("slots", self.slots, kSlots);
    EventCounters::fields(self.totals, io);
    io("slow", self.slow, kSlow);
  }
  bool operator==(const JobStats&) const = default;
};

// The encoding of a result contains its index in this variant, so new alternatives must be
// appended.
using Answer =
    std::variant<Status, SubmitResult, JobEndResult, RemoveResult, SavepointResult, LeasedJobs,
                 CommitResult, LeaveResult, RunDueResult, JobDetails, JobPage, WorkerPage,
                 HeartbeatResult, JobStats, RescaleResult, Checkpoint>;

}  // namespace quorate::service::stream
