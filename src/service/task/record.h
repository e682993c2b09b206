// SPDX-License-Identifier: Apache-2.0
// The encoding of the records in the task machine's table. Numbers in keys are big-endian.
//
//   totals        0                                   -> GroupCounters
//   worker        1, pool bytes, name                 -> WorkerRecord
//   run           2, run u64                          -> RunRecord
//   shared text   3, run u64                          -> the text that all tasks of the run share
//   unfit worker  4, run u64, name                    -> UnfitWorkerRecord
//   task          5, run u64, task u32, 0             -> Submit::Task, as it was submitted
//   task state    5, run u64, task u32, 1             -> TaskStatus; absent until the state changes
//   older attempt 5, run u64, task u32, 2, token u64  -> AttemptRecord
//   test          6, pool bytes, suite bytes, name    -> TestHistoryRecord
//   retained lock 7, pool bytes, name                 -> RetainedLockRecord
//
// All records of a task are adjacent, so a page of results takes one scan. The payload of a task
// can be long and never changes, so the mutable state is a separate record.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "service/task/answers.h"
#include "service/task/run_verbs.h"
#include "state/table.h"
#include "verb/bytes.h"

namespace quorate::service::task {

enum class RecordKind : char {
  kTotals = 0,
  kWorker = 1,
  kRun = 2,
  kSharedData = 3,
  kUnfitWorker = 4,
  kTask = 5,
  kTestHistory = 6,
  kRetainedLock = 7,
};
enum class TaskRecordKind : uint8_t { kSpec = 0, kStatus = 1, kAttemptRecord = 2 };

struct ParsedTableKey {
  RecordKind kind = RecordKind::kTotals;
  std::string_view pool = {};
  std::string_view suite = {};
  std::string_view name = {};  // the name of a worker, a test or a lock
  RunNumber run = {};
  TaskNumber task = {};
  TaskRecordKind task_record_kind = TaskRecordKind::kSpec;
  Sequence token = {};
};
// Returns false if the key is malformed.
[[nodiscard]] bool parse_key(std::string_view key, ParsedTableKey& parsed_key);

[[nodiscard]] std::string totals_key();
[[nodiscard]] std::string worker_key(std::string_view pool, std::string_view name);
[[nodiscard]] std::string retained_lock_key(std::string_view pool, std::string_view name);
// Returns the table key of a run's record of this kind. If a run has many such records
// (kUnfitWorker and kTask), returns their common key prefix.
[[nodiscard]] std::string run_key(RecordKind kind, RunNumber run);
[[nodiscard]] std::string unfit_worker_key(RunNumber run, std::string_view worker);
[[nodiscard]] std::string task_key(RunNumber run, TaskNumber task, TaskRecordKind kind);
[[nodiscard]] std::string attempt_key(const AttemptId& attempt);
// Returns the table key of a test's history. Without `name`, returns the prefix of the whole suite.
[[nodiscard]] std::string test_key(std::string_view pool, std::string_view suite,
                                   std::string_view name = {});

// Erases the records whose keys begin with the prefix.
void erase_prefix(Table& table, const std::string& prefix);

struct GroupCounters {
  RunNumber last_run = {};
  uint64_t attempts = 0;
  uint64_t attempts_lost = 0;
  uint64_t superseded = 0;
  // When too many test histories are stored, a scan picks one to evict. The next scan starts at
  // this table key; see SuiteHistory::eviction_cursor().
  std::string_view eviction_cursor = {};
  static void fields(auto& self, auto& io) {
    io("last_run", self.last_run);
    io("attempts", self.attempts);
    io("attempts_lost", self.attempts_lost);
    io("superseded", self.superseded);
    io("hand", self.eviction_cursor);
  }
  bool operator==(const GroupCounters&) const = default;
};

struct WorkerRecord {
  Sequence instance = {};
  uint64_t cpu = 0;
  uint64_t memory = 0;  // zero: no limit
  std::vector<ResourceAmount> slots = {};
  std::vector<std::string_view> labels = {};
  std::string_view address = {};
  Duration lease = {};
  Stamp lease_end = {};  // as last logged; heartbeats, which are not logged, extend the lease
  bool draining = false;
  uint64_t last_request_number = 0;
  bool is_push_mode = false;  // the worker receives tasks without polling; see LeaseTasks::push
  uint64_t last_lease_number = 1;  // number of the worker's newest lease; its first lease gets 2
  uint64_t done = 0;
  uint64_t failed = 0;
  Stamp registered_at = {};
  std::string_view status = {};
  std::vector<WorkerAttribute> attributes = {};
  static void fields(auto& self, auto& io) {
    io("instance", self.instance);
    io("cpu", self.cpu);
    io("memory", self.memory);
    io("slots", self.slots);
    io("labels", self.labels);
    io("address", self.address);
    io("lease", self.lease);
    io("lease_end", self.lease_end);
    io("draining", self.draining);
    io("last_take", self.last_request_number);
    io("push", self.is_push_mode);
    io("leases", self.last_lease_number);
    io("done", self.done);
    io("failed", self.failed);
    io("registered_at", self.registered_at);
    io("status", self.status);
    io("attributes", self.attributes);
  }
  bool operator==(const WorkerRecord&) const = default;
};

// A lock that no task may take, because a replaced worker process may still run a task that holds
// it. The record exists from format level 5 on.
struct RetainedLockRecord {
  Duration lease = {};  // the lease of the replaced process
  Stamp timer_at = {};  // the record's time in the timer queue
  // The end of that lease, in ApplyContext::time_without_jumps(). Zero until the first timer.
  Stamp lease_end = {};
  static void fields(auto& self, auto& io) {
    io("lease", self.lease);
    io("timer_at", self.timer_at);
    io("lease_end", self.lease_end);
  }
  bool operator==(const RetainedLockRecord&) const = default;
};

struct RunSettings {
  uint64_t priority = 5;
  uint64_t weight = 10;
  uint64_t failures_max = 0;
  Duration time_limit = {};
  uint64_t retries = 0;
  Duration backoff = {};
  Duration retention = Duration::seconds(86'400);
  std::string_view suite = {};
  Duration seal_after = {};
  static void fields(auto& self, auto& io) {
    io("priority", self.priority);
    io("weight", self.weight);
    io("failures_max", self.failures_max);
    io("time_limit", self.time_limit);
    io("retries", self.retries);
    io("backoff", self.backoff);
    io("keep", self.retention);
    io("suite", self.suite);
    io("seal_after", self.seal_after);
  }
  bool operator==(const RunSettings&) const = default;
};

struct RunRecord {
  std::string_view pool = {};
  std::string_view name = {};
  RunSettings settings = {};
  RunState state = RunState::kOpen;
  // Normally set when the run ends. If it is set earlier, the run was stopped, and its remaining
  // tasks are being cancelled.
  RunOutcome outcome = RunOutcome::kNone;
  std::string_view reason = {};  // the client's reason for cancelling
  bool dropped = false;          // the run was deleted; its tasks are still being erased in batches
  uint64_t tasks = 0;
  TaskCounts counts = {};
  Duration expected_remaining = {};
  // Worker time used, divided by the run's weight. Within a priority, the run with the smallest
  // value gets the next worker.
  uint64_t weighted_usage = 0;
  Sequence last_sequence = {};  // the last number issued by Run::next_sequence()
  Stamp created_at = {};
  Stamp ended_at = {};
  Stamp changed_at = {};  // time of the last change, for RunSettings::seal_after
  static void fields(auto& self, auto& io) {
    io("pool", self.pool);
    io("name", self.name);
    io("settings", self.settings);
    io("state", self.state);
    io("outcome", self.outcome);
    io("reason", self.reason);
    io("dropped", self.dropped);
    io("tasks", self.tasks);
    io("counts", self.counts);
    io("expected_left", self.expected_remaining);
    io("served", self.weighted_usage);
    io("last", self.last_sequence);
    io("created_at", self.created_at);
    io("ended_at", self.ended_at);
    io("changed_at", self.changed_at);
  }
  bool operator==(const RunRecord&) const = default;
};

struct UnfitWorkerRecord {
  // A worker can declare itself unable to execute a run's tasks. This is the number of its
  // registration at that time. The worker becomes eligible again when it registers again.
  Sequence instance = {};
  std::string_view reason = {};
  static void fields(auto& self, auto& io) {
    io("instance", self.instance);
    io("text", self.reason);
  }
  bool operator==(const UnfitWorkerRecord&) const = default;
};

// The record of one attempt to run a task. The newest attempt is stored in the task's state
// (TaskStatus::last_attempt); each older one has its own record.
struct AttemptRecord {
  Sequence token = {};
  std::string_view worker = {};
  // Sequence number among the worker's leases; the query FetchAssigned pages by it.
  uint64_t lease_number = 0;
  bool stopping = false;  // cancelled or timed out, but the process may still be running
  Stamp started_at = {};
  Verdict verdict = Verdict::kNone;
  bool superseded = false;
  Duration duration = {};
  uint64_t exit_code = 0;
  std::string_view message = {};
  std::string_view output = {};
  uint64_t output_size = 0;
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("token", self.token);
    io("worker", self.worker);
    io("lease", self.lease_number);
    io("stopping", self.stopping);
    io("started_at", self.started_at);
    io("verdict", self.verdict);
    io("superseded", self.superseded);
    io("duration", self.duration);
    io("code", self.exit_code);
    io("message", self.message);
    io("output", self.output);
    io("output_size", self.output_size);
    io("value", self.value);
  }
  bool operator==(const AttemptRecord&) const = default;
};

// The mutable state of a task.
struct TaskStatus {
  TaskState state = TaskState::kWaiting;  // kBlocked is never stored; it is derived
  bool flaky = false;
  uint64_t tries = 0;
  uint64_t failures = 0;
  uint64_t losses = 0;
  Sequence change_sequence = {};
  // For a task that waits for a retry, the end of its backoff. For a running task, the time at
  // which it times out. Otherwise zero.
  Stamp deadline = {};
  AttemptRecord last_attempt = {};
  bool has_locks = false;  // for LeasedTask; set by a lease from format level 4 on
  Stamp ended_at = {};
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("flaky", self.flaky);
    io("tries", self.tries);
    io("failures", self.failures);
    io("losses", self.losses);
    io("changed", self.change_sequence);
    io("until", self.deadline);
    io("last", self.last_attempt);
    io("has_locks", self.has_locks, kHasLocks);
    io("ended_at", self.ended_at, kTaskTime);
  }
  bool operator==(const TaskStatus&) const = default;
};

struct TestHistoryRecord {
  static constexpr size_t kResultsMax = 30;
  Duration expected_duration = {};
  uint64_t runs = 0;
  uint64_t failures = 0;
  uint64_t flakes = 0;
  // The most recent results, one letter each; see TestHistoryView.
  std::string_view recent_results = {};
  Stamp last_run_at = {};
  static void fields(auto& self, auto& io) {
    io("expected", self.expected_duration);
    io("runs", self.runs);
    io("failures", self.failures);
    io("flakes", self.flakes);
    io("last", self.recent_results);
    io("at", self.last_run_at);
  }
  bool operator==(const TestHistoryRecord&) const = default;
};

}  // namespace quorate::service::task
