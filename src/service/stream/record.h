// SPDX-License-Identifier: Apache-2.0
// The keys and records in the table of the stream service's state machine. Each key starts with a
// byte for its kind. Below, "bytes" marks a string with a length prefix.
//
//   totals        0                                        -> EventCounters
//   job           1, pool bytes, name                      -> JobRecord
//   specification 2, pool bytes, name                      -> JobSpec
//   checkpoint    3, pool bytes, name                      -> Checkpoint
//   savepoint     4, pool bytes, name bytes, number u64 big-endian -> Checkpoint
//   worker        5, pool bytes, name                      -> WorkerRecord
//   report        6, pool bytes, name of the job           -> JobReport
//
// The job record changes with each checkpoint, so the large, constant parts of a job are in a
// separate record, the JobSpec.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "service/stream/answers.h"
#include "verb/bytes.h"

namespace quorate::service::stream {

enum class RecordKind : char {
  kTotals = 0,
  kJob = 1,
  kSpec = 2,
  kCheckpoint = 3,
  kSavepoint = 4,
  kWorker = 5,
  kReport = 6,
};

// Identifies a job or a worker.
struct PoolScopedName {
  std::string_view pool = {};
  std::string_view name = {};
};

[[nodiscard]] std::string totals_key();
[[nodiscard]] std::string key_of(RecordKind kind, const PoolScopedName& scoped_name);
// The common prefix of the keys of a job's savepoints.
[[nodiscard]] std::string savepoint_prefix(const PoolScopedName& job);
[[nodiscard]] std::string savepoint_key(const PoolScopedName& job, uint64_t number);

struct ParsedTableKey {
  RecordKind kind = RecordKind::kTotals;
  PoolScopedName scoped_name = {};
  uint64_t number = 0;  // set only for a savepoint
};
// Returns false if the key is malformed.
[[nodiscard]] bool parse_key(std::string_view key, ParsedTableKey& parsed_key);

struct JobRecord {
  static constexpr Rule kAppended = {.since = 1};
  JobStatus job_status = {};
  Progress progress = {};
  // Position among the jobs that wait for a worker; the smallest is assigned first. It is usually
  // the log index at which the job began to wait.
  uint64_t queue_position = 0;
  uint64_t interruptions = 0;  // how often the job lost its worker since its last checkpoint
  JobHealth health = {};
  // The job was cancelled, and a worker must stop it in Flink. Until then it waits and runs like
  // any other job, and only clients see the state kStopping.
  bool is_stopping = false;
  static void fields(auto& self, auto& io) {
    io("course", self.job_status);
    io("progress", self.progress);
    io("turn", self.queue_position);
    io("interruptions", self.interruptions);
    JobHealth::fields(self.health, io);
    io("stopping", self.is_stopping, kAppended);
  }
  bool operator==(const JobRecord&) const = default;
};

struct JobSpec {
  static constexpr Rule kAppended = {.since = 1};
  Duration interval = {};
  uint64_t failures_max = 0;
  uint64_t parallelism = 1;
  std::string_view runner = {};
  std::string_view script = {};
  std::string_view from_job = {};  // the job and savepoint that provided the initial state
  uint64_t savepoint = 0;
  std::string_view drop_state = {};
  std::string_view previous_script = {};  // the job gets it back if a worker refuses the edit
  static void fields(auto& self, auto& io) {
    io("interval", self.interval);
    io("failures_max", self.failures_max);
    io("parallel", self.parallelism);
    io("runner", self.runner);
    io("script", self.script);
    io("from", self.from_job);
    io("savepoint", self.savepoint);
    io("drop_state", self.drop_state, kAppended);
    io("previous_script", self.previous_script, kAppended);
  }
  bool operator==(const JobSpec&) const = default;
};

struct WorkerRecord {
  uint64_t slots = 0;
  Duration lease = {};
  Stamp lease_end = {};  // as last logged; heartbeats, which are not logged, extend the lease
  Stamp joined_at = {};
  bool can_stop = false;  // see LeaseJobs
  static void fields(auto& self, auto& io) {
    io("slots", self.slots);
    io("lease", self.lease);
    io("lease_end", self.lease_end);
    io("joined_at", self.joined_at);
    io("can_stop", self.can_stop, JobRecord::kAppended);
  }
  bool operator==(const WorkerRecord&) const = default;
};

}  // namespace quorate::service::stream
